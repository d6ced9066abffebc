/** How the command line reaches the embedded node of a folder. It is a guest that never takes over, and connects again after a restart. */
import { type ClientMachine, realMachine } from "../../connection/client.ts";
import { listFolder } from "../../platform/disk.ts";
import { isSealed } from "../../platform/locks/journal-lock.ts";
import { findSecretFile } from "../../platform/secret-file.ts";
import { nodesInFolder } from "../../upgrade/detect-format.ts";
import type { Access } from "../messages.ts";
import { ClientNetwork } from "../thread-network.ts";
import type { Frames } from "./frames.ts";
import { enter, findServingProcess, type Place } from "./greeting.ts";

export type FolderNode = Pick<Access, "nodes" | "cluster" | "secretFile"> & {
  readonly id: Place["node"];
  /** Only for a node without a port. */
  readonly machine: ClientMachine | null;
  /** For error messages. */
  readonly source: string;
};

const defaultGreetingMs = 5000;

/**
 * Returns null if no application has used the folder, or the executable has it now. If no application answers, the node counts as one
 * without a port: the folder may be changing hands, and some commands need only its files.
 */
export async function findFolderNode(
  folder: string,
  timeoutMs = defaultGreetingMs,
): Promise<FolderNode | null> {
  const nodes = embeddedNodesIn(folder);
  const [id] = nodes;
  if (id === undefined) return null;
  const signal = AbortSignal.timeout(timeoutMs);
  for (const node of nodes) {
    const place = { folder, node };
    const serving = await findServingProcess(place, signal);
    if (serving.kind === "unshared") return null;
    if (serving.kind !== "serving") continue;
    const welcome = await enter(serving, place, signal);
    serving.frames.close();
    if (welcome === null) continue;
    const machine = welcome.access.hasPort ? null : folderMachine(place);
    return {
      ...welcome.access,
      id: node,
      machine,
      source: `the application that has ${folder} open`,
    };
  }
  return {
    id,
    nodes: [{ id, address: { host: "127.0.0.1", port: 0 } }],
    cluster: 0,
    secretFile: findSecretFile(folder),
    machine: folderMachine({ folder, node: id }),
    source: signal.aborted
      ? `${folder}, whose application is suspended or still starting`
      : `${folder}, which no application has open`,
  };
}

/** An unreadable folder counts as empty: the path is often only the flag's default. */
function embeddedNodesIn(folder: string): readonly Place["node"][] {
  try {
    return nodesInFolder(listFolder(folder)).filter((node) => isSealed(folder, node));
  } catch {
    return [];
  }
}

/** Each socket has its own connection, which opens at the first send. */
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
  const serving = await findServingProcess(place, signal);
  if (serving.kind !== "serving") return null;
  const welcome = await enter(serving, place, signal);
  if (welcome?.access.hasPort === false) return serving.frames;
  serving.frames.close();
  return null;
}
