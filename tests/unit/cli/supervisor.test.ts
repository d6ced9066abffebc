/**
 * Tests the supervisor with fake nodes instead of real processes: which signals it sends and in
 * what order, and which events it reports.
 */
import { describe, expect, test } from "bun:test";
import { OperatorError } from "../../../src/base/error.ts";
import { type NodeId, nodeId } from "../../../src/base/ids.ts";
import type { NodeProcess, NodeSignal } from "../../../src/devcluster/node-process.ts";
import { Supervisor, type SupervisorEvent } from "../../../src/devcluster/supervisor.ts";
import type { BlockedLinks } from "../../../src/node/link-filter.ts";
import type { ProcessExit } from "../../../src/platform/child-process.ts";

/** A fake node process. It exits on SIGKILL, and also on SIGTERM unless it is paused or hanging. */
class FakeNode implements NodeProcess {
  readonly pid: number;
  readonly messages: BlockedLinks[] = [];
  readonly #exit = Promise.withResolvers<ProcessExit>();
  readonly #cluster: FakeCluster;
  readonly #id: NodeId;
  #isPaused = false;
  #isTerminating = false;

  constructor(cluster: FakeCluster, id: NodeId) {
    this.#cluster = cluster;
    this.#id = id;
    this.pid = cluster.nextPid++;
  }

  get exited(): Promise<ProcessExit> {
    return this.#exit.promise;
  }

  readonly send = (message: BlockedLinks): void => {
    this.messages.push(message);
  };

  readonly signal = (signal: NodeSignal): void => {
    this.#cluster.signals.push(`${signal} ${this.#id}`);
    if (signal === "SIGKILL") this.exit({ code: null, signal });
    if (signal === "SIGSTOP") this.#isPaused = true;
    if (signal === "SIGCONT") this.#isPaused = false;
    if (signal === "SIGTERM") this.#isTerminating = true;
    const stops = this.#isTerminating && !this.#isPaused;
    if (stops && !this.#cluster.hanging.has(this.#id)) this.exit({ code: 0, signal: null });
  };

  exit(status: ProcessExit): void {
    this.#exit.resolve(status);
  }
}

class FakeCluster {
  nextPid = 100;
  readonly signals: string[] = [];
  /** Nodes that ignore SIGTERM. */
  readonly hanging = new Set<NodeId>();
  readonly events: SupervisorEvent[] = [];
  readonly running = new Map<NodeId, FakeNode>();
  /**
   * One callback for each of the supervisor's timeouts. Calling a callback makes its timeout
   * expire.
   */
  readonly deadlines: (() => void)[] = [];
  readonly supervisor: Supervisor;

  constructor(count: number) {
    this.supervisor = new Supervisor({
      nodes: Array.from({ length: count }, (_, index) => nodeId(index + 1)),
      launch: (node) => {
        const process = new FakeNode(this, node);
        this.running.set(node, process);
        return process;
      },
      lastLogLines: (node) => [`log of node${node}`],
      wait: () => new Promise((resolve) => this.deadlines.push(resolve)),
      onEvent: (event) => this.events.push(event),
    });
  }

  async startAll(): Promise<FakeCluster> {
    for (const { id } of this.supervisor.nodes) await this.supervisor.start(id);
    return this;
  }

  states(): string[] {
    return this.supervisor.nodes.map(({ state }) => state);
  }

  process(id: number): FakeNode {
    return this.running.get(nodeId(id))!;
  }
}

const started = (count: number) => new FakeCluster(count).startAll();
const n1 = nodeId(1);
const n2 = nodeId(2);
const n3 = nodeId(3);

async function errorOf(action: Promise<void>): Promise<OperatorError["details"]> {
  const error: unknown = await action.then(
    () => null,
    (thrown: unknown) => thrown,
  );
  expect(error).toBeInstanceOf(OperatorError);
  return (error as OperatorError).details;
}

describe("a supervised node", () => {
  test("is killed with just SIGKILL, and is not restarted", async () => {
    const cluster = await started(3);
    await cluster.supervisor.kill(n2);
    expect(cluster.signals).toEqual(["SIGKILL 2"]);
    expect(cluster.states()).toEqual(["running", "killed", "running"]);
    expect(cluster.supervisor.nodes[1]?.pid).toBeNull();
  });

  test("is stopped with SIGTERM", async () => {
    const cluster = await started(1);
    await cluster.supervisor.stop(n1);
    expect(cluster.signals).toEqual(["SIGTERM 1"]);
    expect(cluster.states()).toEqual(["stopped"]);
  });

  test("is killed if it does not stop in time", async () => {
    const cluster = await started(1);
    cluster.hanging.add(n1);
    const stopping = cluster.supervisor.stop(n1);
    await Promise.resolve();
    expect(cluster.signals).toEqual(["SIGTERM 1"]);
    cluster.deadlines[0]?.();
    await stopping;
    expect(cluster.signals).toEqual(["SIGTERM 1", "SIGKILL 1"]);
    expect(cluster.states()).toEqual(["killed"]);
  });

  test("is resumed after SIGTERM if it is paused, so that it can stop", async () => {
    const cluster = await started(1);
    await cluster.supervisor.pause(n1);
    await cluster.supervisor.stop(n1);
    expect(cluster.signals).toEqual(["SIGSTOP 1", "SIGTERM 1", "SIGCONT 1"]);
    expect(cluster.states()).toEqual(["stopped"]);
  });

  test("gets a new process on restart, even if it was not running", async () => {
    const cluster = await started(1);
    await cluster.supervisor.restart(n1);
    await cluster.supervisor.kill(n1);
    await cluster.supervisor.restart(n1);
    expect(cluster.supervisor.nodes[0]).toMatchObject({ state: "running", pid: 102 });
  });

  test("is reported with the end of its log if it exits unexpectedly, and is not restarted", async () => {
    const cluster = await started(2);
    cluster.process(2).exit({ code: 6, signal: null });
    await cluster.process(2).exited;
    await Promise.resolve();
    expect(cluster.states()).toEqual(["running", "failed"]);
    expect(cluster.events.at(-1)).toEqual({
      kind: "ended",
      node: n2,
      state: "failed",
      exit: { code: 6, signal: null },
      lines: ["log of node2"],
    });
  });

  test("rejects commands that are not valid in its current state", async () => {
    const cluster = await started(1);
    expect((await errorOf(cluster.supervisor.resume(n1))).message).toBe("node1 is not paused");
    await cluster.supervisor.pause(n1);
    expect((await errorOf(cluster.supervisor.pause(n1))).message).toBe("node1 is already paused");
    await cluster.supervisor.kill(n1);
    for (const action of ["kill", "stop", "pause", "resume"] as const) {
      const details = await errorOf(cluster.supervisor[action](n1));
      expect(details).toMatchObject({ message: "node1 is not running", exitCode: 1 });
    }
    expect((await errorOf(cluster.supervisor.kill(nodeId(9)))).code).toBe("unknown-node");
  });

  test("executes commands one at a time, so a kill after a stop finds the node already stopped", async () => {
    const cluster = await started(1);
    const stopping = cluster.supervisor.stop(n1);
    const killing = errorOf(cluster.supervisor.kill(n1));
    await stopping;
    expect((await killing).message).toBe("node1 is not running");
    expect(cluster.signals).toEqual(["SIGTERM 1"]);
  });
});

describe("the whole cluster", () => {
  test("is stopped one node at a time, with the leader last", async () => {
    const cluster = await started(3);
    await cluster.supervisor.kill(n3);
    cluster.signals.length = 0;
    await cluster.supervisor.shutDown(n1);
    expect(cluster.signals).toEqual(["SIGTERM 2", "SIGTERM 1"]);
    expect(cluster.states()).toEqual(["stopped", "stopped", "killed"]);
  });

  test("can be killed immediately while a node is still stopping", async () => {
    const cluster = await started(2);
    cluster.hanging.add(n1);
    const ending = cluster.supervisor.shutDown(null);
    await Promise.resolve();
    cluster.supervisor.killAll();
    await ending;
    expect(cluster.states()).toEqual(["killed", "killed"]);
  });
});

describe("a network partition", () => {
  const partition = (cluster: FakeCluster, groups: number[][], isOneWay = false) =>
    cluster.supervisor.partitionNodes({
      groups: groups.map((group) => group.map(nodeId)),
      isOneWay,
    });
  const blockedLinks = (cluster: FakeCluster) =>
    [...cluster.running.values()].map(({ messages }) => {
      const { receiveFrom, sendTo } = messages.at(-1)!;
      return `${receiveFrom.join(",")}<-|->${sendTo.join(",")}`;
    });

  test("blocks both directions between two groups, and nothing within a group", async () => {
    const cluster = await started(5);
    partition(cluster, [
      [1, 2],
      [3, 4, 5],
    ]);
    expect(blockedLinks(cluster)).toEqual([
      "3,4,5<-|->3,4,5",
      "3,4,5<-|->3,4,5",
      "1,2<-|->1,2",
      "1,2<-|->1,2",
      "1,2<-|->1,2",
    ]);
  });

  test("blocks only datagrams from the first group to the second with --one-way", async () => {
    const cluster = await started(3);
    partition(cluster, [[1], [2, 3]], true);
    expect(blockedLinks(cluster)).toEqual(["<-|->2,3", "1<-|->", "1<-|->"]);
  });

  test("isolates a single group from all other nodes, but with several groups does not affect unlisted nodes", async () => {
    const cluster = await started(3);
    partition(cluster, [[2]]);
    expect(blockedLinks(cluster)).toEqual(["2<-|->2", "1,3<-|->1,3", "2<-|->2"]);
    partition(cluster, [[1], [3]]);
    expect(blockedLinks(cluster)).toEqual(["3<-|->3", "<-|->", "1<-|->1"]);
  });

  test("also applies to a restarted node, and lasts until it is healed", async () => {
    const cluster = await started(3);
    partition(cluster, [[1]]);
    await cluster.supervisor.restart(n1);
    expect(cluster.process(1).messages).toEqual([
      { kind: "block", receiveFrom: [2, 3], sendTo: [2, 3] },
    ]);
    cluster.supervisor.heal();
    expect(blockedLinks(cluster)).toEqual(["<-|->", "<-|->", "<-|->"]);
  });

  test.each([
    [[[1], [9]], false, "the cluster does not have all of these nodes"],
    [[[1, 2], [2]], false, "a node is in more than one group"],
    [[[1], [2], [3]], true, "--one-way needs exactly two groups"],
  ] as const)("is rejected for the groups %j (one-way: %p)", async (groups, isOneWay, reason) => {
    const cluster = await started(3);
    expect(() => partition(cluster, groups as unknown as number[][], isOneWay)).toThrow(reason);
    expect(cluster.supervisor.partition).toBeNull();
  });
});
