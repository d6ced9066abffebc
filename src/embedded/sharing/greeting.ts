/**
 * How a guest (another opener of a folder, or the command line) begins to use the node of the serving process. It connects to the
 * socket that is the folder's lock (platform/locks/socket-lock.ts):
 *
 *    server ──▶ hello     version, its process, a random number, and whether its node is still starting
 *    server ◀── enter     the highest feature level that the guest supports, and its options
 *    server ──▶ welcome   when its node serves: how a client reaches it
 *
 * Then both send datagrams, unless the node has a port. The connection lasts as long as the node, so its end calls for a take-over.
 *
 * Only the owner of the node's files can enter the folder that has the socket. Other users can open a named pipe of Windows, or
 * take its name. So there, both sides prove that they may write the folder: the guest creates a file that is named by the random
 * number before `enter`, and the serving process removes it before `welcome`.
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

/** A release that changes the frames or the meaning of a field raises it. Fields can be added. */
const version = 1;

type Hello = {
  readonly version: number;
  readonly pid: number;
  /** Processes in two containers can have the same pid. */
  readonly identity: string;
  readonly challenge: string;
  /** Whether the node is still loading its snapshot and replaying its log. Missing up to release 0.4.0. */
  readonly isStarting?: boolean;
};

export type Place = {
  readonly folder: string;
  readonly node: NodeId;
  /** Whether both sides prove their rights by a file. Default: on Windows. */
  readonly needsProof?: boolean;
};

const proofFile = ({ folder, node, needsProof }: Place, { challenge }: Hello): string | null =>
  (needsProof ?? process.platform === "win32")
    ? join(folder, `${socketLockName(node)}.${challenge}`)
    : null;

/** Releases up to feature level 3 send neither field. The command line is no opener. */
type Enter = { readonly supportedLevel?: number; readonly opener?: Opener | undefined };

/** The side of the serving process. Resolves when the guest has entered; with null if it has left, or has no right to enter. */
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

/** "unshared": the executable has the folder, or a release that accepts no guests. */
type NoServingProcess = { readonly kind: "free" | "unshared" };

/** A process that accepts no guests closes every connection. A process that is ending closes only one, so a guest tries again. */
const attemptsMax = 3;

/** Waits for the `hello` of the serving process, also while that process is suspended. After `signal`, the folder counts as free. */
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

/** Waits in real time, also under the fake timers of a test runner. */
export const pause = (ms: number): Promise<void> =>
  new Promise((resolve) => systemClock.scheduleAt(addMs(systemClock.now(), ms), resolve));

const isHello = (message: unknown): message is Hello =>
  /^[0-9a-f]{32}$/.test(String(Object(message).challenge));

export const isThisProcess = ({ hello }: ServingProcess): boolean =>
  hello.pid === process.pid && hello.identity === ownIdentity();

/** The guest's side. Waits until the node serves. Returns null if the serving process ends first, or after `signal`. Throws an OperatorError. */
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
    if (hello.version !== version) throw refusal("its release shares a folder in another way");
    if (proof !== null) writeFileSync(proof, "", { flag: "wx" });
    frames.sendMessage({ supportedLevel: latestLevel, opener } satisfies Enter);
    const welcome = (await nextMessage(frames, signal)) as Welcome | null;
    if (welcome !== null && proof !== null && existsSync(proof))
      throw refusal("it has not proven that it may write the folder");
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
    suggestions: ["run this as the user that owns the files of the node"],
    exitCode: exitCodes.environment,
    effect: "nothing was sent",
  });

async function nextMessage(frames: Frames, signal: AbortSignal): Promise<unknown> {
  const close = (): void => frames.close();
  if (signal.aborted) close();
  signal.addEventListener("abort", close);
  return frames.nextMessage().finally(() => signal.removeEventListener("abort", close));
}
