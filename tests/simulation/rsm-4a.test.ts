/**
 * MIT 6.5840 lab 4A, the replicated state machine, with the course's test names. The course's `Inc`
 * is replaced by a put with a unique key, sent through the real ClientCore. After each step, the
 * lab checks that all servers apply the same entries.
 */
import { expect, test } from "bun:test";
import { encodeUtf8, toBinaryString } from "../../src/base/bytes.ts";
import { getOperation, type Operation, putOperation } from "../../src/operations/command.ts";
import type { SimClient, SimRequest } from "../../src/simulator/client.ts";
import { Lab } from "./lab.ts";

const put = (name: string): Operation =>
  putOperation(toBinaryString(encodeUtf8(name)), encodeUtf8(name), {
    condition: { kind: "absent" },
  });

const kinds = (asked: readonly SimRequest[]) => asked.map(({ result }) => result?.kind);
const times = <T>(count: number, make: (at: number) => T): T[] =>
  Array.from({ length: count }, (_, at) => make(at));

/**
 * Checks that all these keys exist. Each was written only once, because the puts required the key
 * to be absent.
 */
function expectAll(lab: Lab, client: SimClient, names: readonly string[]): void {
  const reads = names.map((name) => client.submit(getOperation(toBinaryString(encodeUtf8(name)))));
  expect(lab.settle(reads, 5000)).toBe(true);
  for (const [at, { result }] of reads.entries()) {
    expect(result).toMatchObject({ reply: { kind: "found", value: encodeUtf8(names[at]!) } });
  }
}

function expectWritten(asked: readonly SimRequest[]): void {
  for (const { result } of asked) expect(result).toMatchObject({ reply: { kind: "written" } });
}

/** Waits until all servers have applied every entry. */
function expectLevel(lab: Lab): void {
  lab.wait(Math.max(...lab.all.map((at) => lab.lastIndex(at))), lab.count);
}

test("Basic4A: ten sequential commands are applied on all servers", () => {
  const lab = new Lab({ servers: 3 });
  const { client } = lab.client();
  for (let at = 0; at < 10; at++) {
    const asked = client.submit(put(`c${at}`));
    expect(lab.settle([asked], 5000)).toBe(true);
    expectWritten([asked]);
  }
  expectLevel(lab);
});

test("Concurrent4A: commands of fifty concurrent clients are applied on all servers [slow]", () => {
  const lab = new Lab({ servers: 3 });
  const asked = times(50, (at) => lab.client().client.submit(put(`c${at}`)));
  expect(lab.settle(asked, 5000)).toBe(true);
  expectWritten(asked);
  expectLevel(lab);
});

test("LeaderFailure4A: no command is lost with a disconnected leader, which catches up after it is reconnected", () => {
  const lab = new Lab({ servers: 3 });
  const { client } = lab.client();
  const before = client.submit(put("before"));
  lab.settle([before], 5000);
  const leader = lab.checkOneLeader();
  lab.disconnect(leader);
  const without = client.submit(put("without"));
  expect(lab.settle([without], 5000)).toBe(true);
  expectWritten([before, without]);
  lab.connect(leader);
  lab.sleep(1000);
  expectLevel(lab);
  expectAll(lab, client, ["before", "without"]);
});

test("LeaderPartition4A: commands in a minority complete only after the partition has ended, each exactly once", () => {
  const lab = new Lab({ servers: 3 });
  const [outside, inside] = [lab.client(), lab.client()];
  lab.settle([outside.client.submit(put("a")), inside.client.submit(put("b"))], 5000);
  const leader = lab.checkOneLeader();
  const others = [lab.address(leader + 1), lab.address(leader + 2)];
  lab.partition([lab.address(leader), inside.end], [...others, outside.end]);

  const names = times(100, (at) => `dec${at}`);
  const decs = names.map((name) => inside.client.submit(put(name), { timeoutMs: 30_000 }));
  const progress = outside.client.submit(put("progress"));
  expect(lab.settle([progress], 5000)).toBe(true);
  expectWritten([progress]);
  lab.sleep(2000);
  expect(new Set(kinds(decs))).toEqual(new Set([undefined]));

  // The course's server rejects its waiting commands within a second. Here the client retries them
  // instead. The old leader's entries are replaced, and each command is applied exactly once within
  // about the same time.
  lab.heal();
  expect(lab.settle(decs, 1500)).toBe(true);
  expectWritten(decs);
  expectLevel(lab);
  expectAll(lab, outside.client, names);
});

test("RestartReplay4A: all servers restart after a hundred commands and lose none of them", () => {
  const lab = new Lab({ servers: 3 });
  const { client } = lab.client();
  const names = times(100, (at) => `c${at}`);
  for (const name of names) expect(lab.settle([client.submit(put(name))], 5000)).toBe(true);
  const applied = lab.lastIndex(lab.checkOneLeader());
  for (const at of lab.all) lab.crash(at);
  for (const at of lab.all) lab.restart(at);
  const after = client.submit(put("after"));
  expect(lab.settle([after], 5000)).toBe(true);
  expectWritten([after]);
  expectLevel(lab);
  expect(lab.lastIndex(0)).toBeGreaterThan(applied);
  expectAll(lab, client, [...names, "after"]);
});

test("Shutdown4A: without servers, every command ends at its deadline, and none is reported as committed", () => {
  const lab = new Lab({ servers: 3 });
  const { client } = lab.client();
  lab.settle([client.submit(put("first"))], 5000);
  for (const at of lab.all) lab.crash(at);
  const asked = times(10, (at) => client.submit(put(`c${at}`), { timeoutMs: 2000 }));
  expect(lab.settle(asked, 2100)).toBe(true);
  for (const kind of kinds(asked)) expect(["rejected", "unknown"]).toContain(kind!);
});

test("Shutdown4A with commands in flight: a command that is reported as rejected was never applied", () => {
  const lab = new Lab({ servers: 3 });
  const { client } = lab.client();
  lab.settle([client.submit(put("first"))], 5000);
  const names = times(10, (at) => `c${at}`);
  const asked = names.map((name) => client.submit(put(name), { timeoutMs: 2000 }));
  lab.sleep(2);
  for (const at of lab.all) lab.crash(at);
  expect(lab.settle(asked, 2100)).toBe(true);
  for (const at of lab.all) lab.restart(at);
  const reads = names.map((name) => client.submit(getOperation(toBinaryString(encodeUtf8(name)))));
  expect(lab.settle(reads, 8000)).toBe(true);
  for (const [at, { result }] of reads.entries()) {
    if (result?.kind !== "committed") throw new Error("a restarted cluster must answer reads");
    const { kind } = asked[at]!.result!;
    if (kind === "committed") expect(result.reply.kind).toBe("found");
    if (kind === "rejected") expect(result.reply.kind).toBe("absent");
  }
});

test("RestartSubmit4A: commands are applied exactly once while all servers restart repeatedly", () => {
  const lab = new Lab({ servers: 3 });
  const { client } = lab.client();
  const names: string[] = [];
  const asked: SimRequest[] = [];
  for (let round = 0; round < 5; round++) {
    for (let at = 0; at < 20; at++) {
      names.push(`c${round}-${at}`);
      asked.push(client.submit(put(names.at(-1)!), { timeoutMs: 20_000 }));
      lab.sleep(20);
    }
    for (const at of lab.all) lab.crash(at);
    for (const at of lab.all) lab.restart(at);
  }
  expect(lab.settle(asked, 10_000)).toBe(true);
  expectWritten(asked);
  expectLevel(lab);
  expectAll(lab, client, names);
});
