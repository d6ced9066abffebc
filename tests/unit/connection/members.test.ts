/**
 * Tests how a client discovers a cluster's members, finds its leader, and waits for the cluster to
 * start responding.
 */
import { describe, expect, spyOn, test } from "bun:test";
import { classifyResult } from "../../../src/client/failure.ts";
import { ClusterStart } from "../../../src/connection/cluster-start.ts";
import { Members } from "../../../src/connection/members.ts";
import { NodeClient, runAdminRequest } from "../../../src/connection/node-client.ts";
import { SimClock } from "../../../src/simulator/clock.ts";

const address = (port: number) => ({ host: "127.0.0.1", port });

describe("the cluster's members", () => {
  const node = (id, port, kind) => ({ id, address: address(port), reachability: { kind } });

  function clientOf(nodes, responseOf = (_port) => new Promise(() => {})) {
    const clock = new SimClock();
    const asked = [];
    const submitToNode = ({ address, deadline, query }) => {
      asked.push(
        `${query.isShort ? "short" : "full"} ${query.kind} of ${address.port} until ${deadline}`,
      );
      return responseOf(address.port);
    };
    return { clock, asked, now: 0, confirmedAt: -Infinity, report: () => nodes, submitToNode };
  }

  test("are listed with one address each, preferring an address that responds", () => {
    const nodes = [
      ...[node(1, 1, "silent"), node(1, 2, "answered"), node(1, 3, "silent")],
      ...[node(null, 4, "silent"), node(null, 5, "silent")],
    ];
    const { known } = new Members(clientOf(nodes));
    expect(known.map(({ address }) => address.port)).toEqual([2, 4, 5]);
  });

  test("are polled every two seconds, one request at a time, until close is called", async () => {
    const client = clientOf([node(1, 1, "silent")], async () => ({ kind: "rejected" }));
    const members = new Members(client, { asksImmediately: false });
    client.clock.advance(1999);
    expect(client.asked).toEqual([]);
    client.clock.advance(2);
    expect(await members.refresh()).toEqual(client.report());
    expect(client.asked).toEqual(["short status of 1 until 1000"]);
    client.clock.advance(2000);
    await members.refresh();
    members.close();
    client.clock.advance(10_000);
    expect(client.asked).toHaveLength(2);
  });

  test("are not polled while the leader is replying, and are polled again one second after its last reply", () => {
    const client = clientOf([node(1, 1, "silent")]);
    new Members(client, { asksImmediately: false });
    for (let step = 0; step < 100; step++) {
      client.clock.advance(100);
      client.confirmedAt = client.clock.now();
    }
    client.clock.advance(999);
    expect(client.asked).toEqual([]);
    client.clock.advance(2);
    expect(client.asked).toHaveLength(1);
  });

  test("are refreshed by the first successful response, not by the first failure", async () => {
    const responses = [1, 2, 3].map(() => Promise.withResolvers());
    const nodes = [0, 1, 2].map((port) => node(port + 1, port, "silent"));
    const client = clientOf(nodes, (port) => responses[port].promise);
    const members = new Members(client);
    expect(client.asked).toHaveLength(3);
    const refreshed = members.refresh();
    responses[0].resolve({ kind: "rejected" });
    await new Promise(setImmediate);
    expect(Bun.peek.status(refreshed)).toBe("pending");
    responses[1].resolve({ kind: "node-response" });
    expect(await refreshed).toEqual(nodes);
  });
});

describe("a membership change", () => {
  /**
   * Runs a membership change. Each request takes one second and receives the next item of
   * `outcomes`, where null means no response.
   */
  async function change(outcomes: (object | null)[], timeoutMs = 60_000) {
    let now = 0;
    const requests = [];
    const waits = [];
    using _clock = spyOn(performance, "now").mockImplementation(() => now);
    using _open = spyOn(NodeClient, "open").mockImplementation(async ({ port }) => ({
      reachability: { kind: "silent" },
      close: () => requests.push(`${requests.pop()}.`),
      async ask({ command }) {
        now += 1000;
        requests.push(`${port} ${command.expectedVersion}`);
        const outcome = outcomes.shift();
        return outcome && { kind: "admin", outcome };
      },
    }));
    const result = await runAdminRequest({
      action: { kind: "change", changes: [] },
      nodes: () => [1, 2, 3].map(address),
      timeoutMs,
      onWaiting: (reason) => waits.push(reason),
    });
    return { result, requests, waits };
  }
  const notLeader = (address) => ({ kind: "not-leader", address });
  const pending = (reason) => ({ kind: "pending", reason });
  const conflict = { kind: "version-conflict", configurationIndex: 7, term: 2 };

  test("follows a redirect and keeps using the leader", async () => {
    const outcomes = [notLeader("127.0.0.1:9"), conflict, pending("started"), { kind: "done" }];
    expect(await change(outcomes)).toEqual({
      result: { kind: "done" },
      requests: ["1 null.", "9 null.", "9 7.", "9 7."],
      waits: ["started"],
    });
  });

  test("moves on to the next node if a node does not respond or does not redirect to a different node", async () => {
    const refused = { kind: "refused", reason: "no-successor" };
    const outcomes = [notLeader(null), notLeader("127.0.0.1:2"), pending("a"), null, refused];
    expect(await change(outcomes)).toMatchObject({
      result: refused,
      requests: ["1 null.", "2 null.", "3 null.", "3 null.", "1 null."],
    });
  });

  test("reports what the leader was last waiting for if it times out", async () => {
    const { result, requests } = await change([pending("a"), pending("b")], 2000);
    expect([result, requests.length]).toEqual([{ kind: "timed-out", reason: "b" }, 2]);
    expect((await change([null], 1000)).result).toEqual({ kind: "timed-out", reason: null });
  });
});

describe("waiting for an embedded node's cluster to start", () => {
  const nodes = [{ id: 2, address: address(2), reachability: { kind: "refused" } }];
  const timedOut = { kind: "rejected", reason: { kind: "unreachable" }, nodes, requestId: null };

  function begin() {
    const requests = [];
    const warnings = [];
    const closed = new AbortController();
    const submit = (request, respond) => requests.push({ ...request, respond });
    const start = new ClusterStart({ now: 5, submit }, closed.signal, (text) =>
      warnings.push(text),
    );
    return { start, requests, warnings, closed };
  }

  test("continues until the cluster responds, with a warning every ten seconds if a call is blocked", () => {
    const { start, requests, warnings } = begin();
    expect(requests).toMatchObject([{ consistency: "linearizable", deadline: 10_005 }]);
    requests[0].respond(timedOut);
    expect([warnings, start.join()]).toEqual([[], true]);
    requests[1].respond(timedOut);
    expect(warnings).toEqual([
      `waiting for the other instances: ${classifyResult(timedOut).reason}`,
    ]);
    requests[2].respond({ kind: "committed" });
    expect([start.isPending, start.join(), requests.length]).toEqual([false, false, 3]);
  });

  test("stops once the node is closed", () => {
    const { start, requests, closed } = begin();
    closed.abort();
    requests[0].respond(timedOut);
    expect([start.isPending, requests.length]).toEqual([false, 1]);
  });
});
