/**
 * Hands out blocks of ports for tests that start real servers.
 *
 * A process reserves a block by listening on its last port until the process ends. The operating
 * system therefore arbitrates between test files, parallel workers and different clones, and a
 * killed run leaves no reservation behind.
 */
import { eventually } from "./real-cluster.ts";

const portsPerBlock = 50;
/** Ports below the base port: `cluster up` serves HTTP on `basePort - 1`. */
const portsBelowBase = 5;
/**
 * Above the product's default ports, and below the range from which systems pick ephemeral ports.
 */
const range = { first: 10_000, end: 32_000 };
/** Some fixtures have ports of this range in their logs, so `freePorts` never picks it. */
const recordedRange = { first: 23_100, end: 23_200 };

const hostname = "127.0.0.1";
/** A reference keeps each listener from being garbage collected. */
const reservations: Disposable[] = [];

/** Returns null if the TCP port is in use. */
function tryListen(port: number): Bun.TCPSocketListener | null {
  try {
    return Bun.listen({ hostname, port, exclusive: true, socket: { data: () => {} } });
  } catch {
    return null;
  }
}

async function isFree(port: number): Promise<boolean> {
  const listener = tryListen(port);
  listener?.stop(true);
  const socket = await Promise.try(() => Bun.udpSocket({ hostname, port })).catch(() => null);
  socket?.close();
  return listener !== null && socket !== null;
}

/**
 * Returns null if another test has reserved the block, or any other program uses one of its ports.
 */
async function tryReserve(first: number, count: number): Promise<Disposable | null> {
  const reservation = tryListen(first + count - 1);
  if (reservation === null) return null;
  reservation.unref();
  const release = (): void => reservation.stop(true);
  for (let port = first; port < first + count - 1; port++) {
    if (await isFree(port)) continue;
    release();
    return null;
  }
  return { [Symbol.dispose]: release };
}

/** Returns a base port. The TCP and UDP ports from `basePort - 5` to `basePort + 43` are free. */
export async function freePorts(): Promise<number> {
  const blocks = (range.end - range.first) / portsPerBlock;
  const start = Math.floor(Math.random() * blocks);
  for (let attempt = 0; attempt < blocks; attempt++) {
    const first = range.first + ((start + attempt) % blocks) * portsPerBlock;
    if (first >= recordedRange.first && first < recordedRange.end) continue;
    const reservation = await tryReserve(first, portsPerBlock);
    if (reservation === null) continue;
    reservations.push(reservation);
    return first + portsBelowBase;
  }
  throw new Error(`no ${portsPerBlock} consecutive ports are free below ${range.end}`);
}

/**
 * Waits until no other test run uses the ports that are recorded in fixtures, and reserves them.
 */
export function reserveRecordedPorts(): Promise<Disposable> {
  const { first, end } = recordedRange;
  const what = `the ports ${first} to ${end - 1} are free`;
  return eventually(what, () => tryReserve(first, end - first), 240_000);
}
