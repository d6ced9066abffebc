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
  /** For error messages. It describes the latest attempt to connect, because the folder can change hands during a command. */
  readonly source: string;
  /** Whether that attempt has found a node that is still starting. */
  readonly isReplaying: boolean;
};

/** What an attempt to connect has found. */
type FolderState = "free" | "silent" | "replaying" | "serving";

type Visit = { state: FolderState };

const describeFolder = (folder: string, state: FolderState): string =>
  ({
    free: `${folder}, which no application has open`,
    silent: `${folder}, whose application is suspended or still starting`,
    replaying: `${folder}, whose node is replaying its log`,
    serving: `the application that has ${folder} open`,
  })[state];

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
  const visit: Visit = { state: "free" };
  const withState = (node: Omit<FolderNode, "source" | "isReplaying">): FolderNode => ({
    ...node,
    get source() {
      return describeFolder(folder, visit.state);
    },
    get isReplaying() {
      return visit.state === "replaying";
    },
  });
  for (const node of nodes) {
    const place = { folder, node };
    const entered = await enterFolder(place, signal, visit);
    if (entered === "unshared") return null;
    if (entered === null) continue;
    entered.frames.close();
    const machine = entered.access.hasPort ? null : folderMachine(place, visit);
    return withState({ ...entered.access, id: node, machine });
  }
  return withState({
    id,
    nodes: [{ id, address: { host: "127.0.0.1", port: 0 } }],
    cluster: 0,
    secretFile: findSecretFile(folder),
    machine: folderMachine({ folder, node: id }, visit),
  });
}

/** Returns null if the folder is free, or after `signal`. Keeps `visit` current while it waits. */
async function enterFolder(
  place: Place,
  signal: AbortSignal,
  visit: Visit,
): Promise<{ readonly frames: Frames; readonly access: Access } | "unshared" | null> {
  if (signal.aborted) return null;
  const serving = await findServingProcess(place, signal);
  if (serving.kind !== "serving") {
    visit.state = signal.aborted ? "silent" : "free";
    return serving.kind === "unshared" ? "unshared" : null;
  }
  visit.state = serving.hello.isStarting === true ? "replaying" : "silent";
  const welcome = await enter(serving, place, signal);
  if (welcome === null) {
    serving.frames.close();
    return null;
  }
  visit.state = "serving";
  return { frames: serving.frames, access: welcome.access };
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
const folderMachine = (place: Place, visit: Visit): ClientMachine => ({
  ...realMachine,
  async openSocket(address, events) {
    const network = new ClientNetwork();
    network.isNodeReplaying = () => visit.state === "replaying";
    const socket = await network.openSocket(address, events);
    const closed = new AbortController();
    let connection: Promise<Frames | null> | null = null;
    const connect = async (): Promise<Frames | null> => {
      const frames = await openConnection(place, closed.signal, visit).catch(() => null);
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

async function openConnection(
  place: Place,
  signal: AbortSignal,
  visit: Visit,
): Promise<Frames | null> {
  const entered = await enterFolder(place, signal, visit);
  if (entered === null || entered === "unshared") return null;
  if (!entered.access.hasPort) return entered.frames;
  entered.frames.close();
  return null;
}
