/**
 * The handshake between a guest and the serving process. The serving process runs the node. A guest
 * is another caller of `open`, or the CLI, that wants to use the node. The guest connects to the
 * socket that also acts as the folder's lock (see platform/locks/socket-lock.ts):
 *
 *     server ──▶ hello     version, process, random challenge, whether the node is still starting
 *     server ◀── enter     the guest's highest supported feature level, and its options
 *     server ──▶ welcome   sent once the node is serving: how a client can reach it
 *
 * Both sides then exchange datagrams over the connection, unless the node has a port. The
 * connection stays open as long as the node runs, so the guests try to take over the node when it
 * closes.
 *
 * Only the owner of the node's files can access the folder that contains the socket. On Windows,
 * however, the socket is a named pipe. Other users can open the pipe or claim its name, so both
 * sides must prove that they can write to the folder. The guest creates a file named after the
 * challenge before sending `enter`, and the serving process deletes that file before sending
 * `welcome`.
 */
import { randomBytes } from "node:crypto";
import { existsSync, rmSync, unlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { errorMessage, exitCodes, OperatorError } from "../../base/error.ts";
import { addMs, type NodeId } from "../../base/ids.ts";
import { latestLevel } from "../../machine/feature-level.ts";
import { socketLockName } from "../../platform/locks/journal-lock.ts";
import { connectToHolder } from "../../platform/locks/socket-lock.ts";
import { ownIdentity } from "../../platform/process-identity.ts";
import { systemClock } from "../../platform/system.ts";
import type { Opener, Welcome } from "../messages.ts";
import { Frames } from "./frames.ts";

/**
 * The handshake version. Increment it when the frame format or the meaning of a field changes.
 * Adding a field does not require a new version.
 */
const version = 1;

type Hello = {
  readonly version: number;
  readonly pid: number;
  /** Distinguishes processes in different containers, which can have the same PID. */
  readonly identity: string;
  readonly challenge: string;
  /** Whether the node is still loading its snapshot and replaying its log. */
  readonly isStarting: boolean;
};

export type Place = {
  readonly folder: string;
  readonly node: NodeId;
  /**
   * Whether the guest and the serving process must each prove that they have write access to the
   * folder, using a temporary file. Defaults to true on Windows and false elsewhere.
   */
  readonly needsProof?: boolean;
};

const proofFile = ({ folder, node, needsProof }: Place, { challenge }: Hello): string | null =>
  (needsProof ?? process.platform === "win32")
    ? join(folder, `${socketLockName(node)}.${challenge}`)
    : null;

/** The guest's `enter` message. The CLI omits `opener`. */
type Enter = { readonly supportedLevel: number; readonly opener?: Opener | undefined };

/**
 * Performs the serving process's side of the handshake. Resolves with the guest's `enter` message,
 * or with null if the guest disconnected or failed to prove its write access.
 */
export async function receiveGuest(
  frames: Frames,
  place: Place,
  isStarting = false,
): Promise<Enter | null> {
  const challenge = randomBytes(16).toString("hex");
  const hello: Hello = {
    version,
    pid: process.pid,
    identity: ownIdentity(),
    challenge,
    isStarting,
  };
  frames.sendMessage(hello);
  const entered = (await frames.nextMessage()) as Enter | null;
  if (entered === null) return null;
  const proof = proofFile(place, hello);
  try {
    if (proof !== null) unlinkSync(proof);
    return entered;
  } catch {
    return null;
  }
}

export type ServingProcess = {
  readonly kind: "serving";
  readonly frames: Frames;
  readonly hello: Hello;
};

/**
 * The result when no process is sharing the folder. "unshared" means that the folder is held by a
 * standalone node, or by a release that does not support sharing.
 */
type NoServingProcess = { readonly kind: "free" | "unshared" };

/**
 * Maximum number of attempts to connect to the folder's owner. If the owner closes the connection
 * every time, the guest concludes that the folder is not shared. One attempt is not enough, because
 * the connection also closes when an owner that does share the folder exits.
 */
const attemptsMax = 3;

/**
 * Connects to the folder's serving process and waits for its `hello`, even if that process is
 * suspended. If `signal` is aborted, the folder is reported as free.
 */
export async function findServingProcess(
  place: Place,
  signal: AbortSignal,
): Promise<ServingProcess | NoServingProcess> {
  for (let attempt = 0; attempt < attemptsMax; attempt++) {
    const socket = await connectWhenReady(place, signal);
    if (typeof socket === "string") return { kind: socket === "free" ? "free" : "unshared" };
    const frames = new Frames(socket);
    const hello = await nextMessage(frames, signal);
    if (isHello(hello)) return { kind: "serving", frames, hello };
    frames.close();
    if (signal.aborted) return { kind: "free" };
  }
  return { kind: "unshared" };
}

const busyPauseMs = 100;

async function connectWhenReady(place: Place, signal: AbortSignal) {
  const name = socketLockName(place.node);
  while (!signal.aborted) {
    const socket = await connectToHolder(place.folder, name, signal).catch((error: unknown) => {
      throw cannotConnectError(place, error);
    });
    if (socket !== "busy") return socket;
    await pause(busyPauseMs);
  }
  return "free";
}

/** Sleeps on the system clock, so it works even if a test runner has installed fake timers. */
export const pause = (ms: number): Promise<void> =>
  new Promise((resolve) => systemClock.scheduleAt(addMs(systemClock.now(), ms), resolve));

const isHello = (message: unknown): message is Hello =>
  /^[0-9a-f]{32}$/.test(String(Object(message).challenge));

export const isThisProcess = ({ hello }: ServingProcess): boolean =>
  hello.pid === process.pid && hello.identity === ownIdentity();

/**
 * Performs the guest's side of the handshake, and waits until the node is serving. Returns null if
 * the serving process exits first or `signal` is aborted. Throws an OperatorError if the handshake
 * fails.
 */
export async function enter(
  { frames, hello }: ServingProcess,
  place: Place,
  signal: AbortSignal,
  opener?: Opener,
): Promise<Welcome | null> {
  const proof = proofFile(place, hello);
  const refusal = (reason: string): OperatorError =>
    new OperatorError({
      code: "folder-locked",
      message: `cannot use the node of process ${hello.pid} on ${place.folder}`,
      reason,
      suggestions: ["stop that process"],
      exitCode: exitCodes.environment,
    });
  try {
    if (hello.version !== version)
      throw refusal("its release uses a different protocol for sharing a folder");
    if (proof !== null) writeFileSync(proof, "", { flag: "wx" });
    frames.sendMessage({ supportedLevel: latestLevel, opener } satisfies Enter);
    const welcome = (await nextMessage(frames, signal)) as Welcome | null;
    if (welcome !== null && proof !== null && existsSync(proof))
      throw refusal("it has not proven that it has write access to the folder");
    return welcome;
  } catch (error) {
    frames.close();
    throw error instanceof OperatorError ? error : cannotConnectError(place, error);
  } finally {
    if (proof !== null && existsSync(proof)) rmSync(proof, { force: true });
  }
}

const cannotConnectError = ({ folder }: Place, error: unknown): OperatorError =>
  new OperatorError({
    code: "permission",
    message: `cannot connect to the embedded node of ${folder}`,
    reason: errorMessage(error),
    suggestions: ["run this as the user that owns the node's files"],
    exitCode: exitCodes.environment,
    effect: "nothing was sent",
  });

async function nextMessage(frames: Frames, signal: AbortSignal): Promise<unknown> {
  const close = (): void => frames.close();
  if (signal.aborted) close();
  signal.addEventListener("abort", close);
  return frames.nextMessage().finally(() => signal.removeEventListener("abort", close));
}
