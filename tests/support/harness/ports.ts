/**
 * Allocates blocks of ports for tests that start real servers.
 *
 * A process reserves a block by listening on the block's last port until the process exits. The
 * operating system therefore prevents conflicts between test files, parallel workers and separate
 * checkouts, and a killed run leaves no stale reservation.
 */
import { eventually } from "./real-cluster.ts";

const portsPerBlock = 50;
/**
 * The number of ports in a block that lie below its base port. They are needed because `cluster up`
 * serves HTTP on `basePort - 1`.
 */
const portsBelowBase = 5;
/**
 * The range to allocate from. It lies above the product's default ports and below the operating
 * system's ephemeral ports.
 */
const range = { first: 10_000, end: 32_000 };
/** Ports that are recorded in the logs of some fixtures. `freePorts` never allocates them. */
const recordedRange = { first: 23_100, end: 23_200 };

const hostname = "127.0.0.1";
/** Holds the listeners that reserve blocks, so that they are not garbage collected. */
const reservations: Disposable[] = [];

/** Listens on a TCP port, or returns null if the port is in use. */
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
 * Reserves `count` ports starting at `first`. Returns null if another test has reserved the block,
 * or if another program is using any of its ports.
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

/**
 * Reserves a block of ports and returns its base port. All TCP and UDP ports from `basePort - 5`
 * through `basePort + 43` are free.
 */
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
 * Reserves the ports that are recorded in the fixtures, waiting for any other test run to release
 * them first.
 */
export function reserveRecordedPorts(): Promise<Disposable> {
  const { first, end } = recordedRange;
  const what = `the ports ${first} to ${end - 1} are free`;
  return eventually(what, () => tryReserve(first, end - first), 240_000);
}
