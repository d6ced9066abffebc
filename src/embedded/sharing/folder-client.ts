/**
 * Connects the CLI to the embedded node that serves a data folder. The CLI acts as a client of the
 * shared node and reconnects if the node restarts. Unlike other clients, the CLI never takes over
 * the node.
 */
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
  /**
   * A `ClientMachine` whose sockets reach the node through the socket in the data folder. Null if
   * the node has a network port.
   */
  readonly machine: ClientMachine | null;
  /**
   * Describes the data folder's state as of the latest connection attempt, for use in error
   * messages. The text can change while a command runs, because another process may take over the
   * folder.
   */
  readonly source: string;
  /** Whether the latest connection attempt found a node that is still starting. */
  readonly isReplaying: boolean;
  /** Whether the latest connection attempt reached an application. */
  readonly isServing: boolean;
};

/** The state of a data folder, as found by a connection attempt. */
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
 * Finds a data folder's embedded node. Returns null if no application has ever used the folder, or
 * if a standalone node currently holds it.
 *
 * If no application responds, the function does not fail. It assumes that the node has no network
 * port. Another process may be taking over the folder at that moment, and some commands only need
 * the folder's files.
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
  const withState = (
    node: Omit<FolderNode, "source" | "isReplaying" | "isServing">,
  ): FolderNode => ({
    ...node,
    get source() {
      return describeFolder(folder, visit.state);
    },
    get isServing() {
      return visit.state === "serving";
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

/**
 * Connects to the process that serves the folder, and records the folder's state in `visit` as the
 * attempt progresses. Returns null if no process holds the folder or `signal` is aborted.
 */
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
  visit.state = serving.hello.isStarting ? "replaying" : "silent";
  const welcome = await enter(serving, place, signal);
  if (welcome === null) {
    serving.frames.close();
    return null;
  }
  visit.state = "serving";
  return { frames: serving.frames, access: welcome.access };
}

/**
 * Returns the IDs of the embedded nodes in a folder. An unreadable folder is treated as empty,
 * because the path is often just the default value of `--data`.
 */
function embeddedNodesIn(folder: string): readonly Place["node"][] {
  try {
    return nodesInFolder(listFolder(folder)).filter((node) => isSealed(folder, node));
  } catch {
    return [];
  }
}

/**
 * Returns a `ClientMachine` that reaches the node through the socket in the data folder. Each
 * client socket gets its own connection, which is opened on the first send.
 */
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
