/** How the command line reaches the embedded node of a folder. It is a guest that never takes over, and connects again after a restart. */
import { exitCodes, OperatorError } from "../../base/error.ts";
import { errorTable } from "../../client/failure.ts";
import { type ClientMachine, realMachine } from "../../connection/client.ts";
import { sleep } from "../../platform/deferred.ts";
import { listFolder } from "../../platform/disk.ts";
import { isSealed } from "../../platform/locks/journal-lock.ts";
import { nodesInFolder } from "../../upgrade/detect-format.ts";
import type { Access } from "../messages.ts";
import { ClientNetwork } from "../thread-network.ts";
import type { Frames } from "./frames.ts";
import { enter, findHolder, type Place } from "./greeting.ts";

/** `machine`: only for a node without a port. */
export type FolderNode = Access & { readonly machine: ClientMachine | null };

const timing = {
  greetingMs: 5000,
  /** A folder that is free may be changing hands. */
  takeOverMs: 3000,
  pollMs: 50,
} as const;

/** Returns null if no application has used the folder, or the executable has it now. Throws an OperatorError if the application does not answer. */
export async function findFolderNode(
  folder: string,
  takeOverMs: number = timing.takeOverMs,
): Promise<FolderNode | null> {
  const nodes = embeddedNodesIn(folder);
  if (nodes.length === 0) return null;
  const signal = AbortSignal.timeout(timing.greetingMs);
  for (const endAt = performance.now() + takeOverMs; ; await sleep(timing.pollMs)) {
    for (const node of nodes) {
      const place = { folder, node };
      const holder = await findHolder(place, signal);
      if (holder.kind === "unshared") return null;
      if (holder.kind !== "holder") continue;
      const welcome = await enter(holder, place, signal);
      holder.frames.close();
      if (welcome === null) continue;
      const { access } = welcome;
      return { ...access, machine: access.hasPort ? null : folderMachine(place) };
    }
    if (performance.now() >= endAt) break;
  }
  throw new OperatorError({
    code: errorTable.unreachable.commandLine,
    message: `cannot reach the embedded node of ${folder}`,
    reason: signal.aborted
      ? `its application has not answered for ${timing.greetingMs / 1000} s: it is suspended, or its node is still starting`
      : "no application has the folder open",
    suggestions: [
      signal.aborted ? "try again" : "start the application",
      { purpose: "read its files", command: "inspect", dataFiles: [`node${nodes[0]}.log`] },
    ],
    exitCode: exitCodes.unreachable,
    effect: "nothing was sent",
  });
}

/** A folder that this user cannot read has none: it is often only the default of the flag. */
function embeddedNodesIn(folder: string): readonly Place["node"][] {
  try {
    return nodesInFolder(listFolder(folder)).filter((node) => isSealed(folder, node));
  } catch {
    return [];
  }
}

/** Each socket has a connection of its own. It is made when there is something to send. */
const folderMachine = (place: Place): ClientMachine => ({
  ...realMachine,
  async openSocket(address, events) {
    const network = new ClientNetwork();
    const socket = await network.openSocket(address, events);
    const closed = new AbortController();
    let connection: Promise<Frames | null> | null = null;
    const connect = async (): Promise<Frames | null> => {
      const frames = await openConnection(place, closed.signal).catch(() => null);
      if (frames !== null) frames.onDatagrams = network.receive;
      void Promise.resolve(frames?.closed).then(() => {
        connection = null;
      });
      return frames;
    };
    network.link((batch) => {
      connection ??= connect();
      void connection.then((frames) =>
        frames === null ? network.reportRefusal() : frames.sendDatagrams(batch),
      );
    });
    const close = (): void => {
      socket.close();
      void connection?.then((frames) => frames?.close());
      closed.abort();
    };
    return { ...socket, close };
  },
});

async function openConnection(place: Place, signal: AbortSignal): Promise<Frames | null> {
  const holder = await findHolder(place, signal);
  if (holder.kind !== "holder") return null;
  const welcome = await enter(holder, place, signal);
  if (welcome?.access.hasPort === false) return holder.frames;
  holder.frames.close();
  return null;
}
