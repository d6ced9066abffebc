/**
 * MIT 6.5840 lab 3C, crashes and unreliable networks, with the course's test names. In the course,
 * a crashed server keeps everything that it has written. Here a crash is a power cut that keeps a
 * random subset of the unsynced bytes.
 */
import { expect, test } from "bun:test";
import { type ChurnClient, churnClients } from "./churn.ts";
import { Lab } from "./lab.ts";

function restartAll(lab: Lab): void {
  for (const at of lab.all) if (lab.isUp(at)) lab.crash(at);
  for (const at of lab.all) lab.restart(at);
}

test("Persist13C: no committed entry is lost when all servers, the leader, or a follower crash", () => {
  const lab = new Lab({ servers: 3 });
  lab.one(lab.command(), 3, true);
  restartAll(lab);
  lab.one(lab.command(), 3, true);

  const first = lab.checkOneLeader();
  lab.crash(first);
  lab.restart(first);
  lab.one(lab.command(), 3, true);

  const second = lab.checkOneLeader();
  lab.crash(second);
  const while1 = lab.one(lab.command(), 2, true);
  lab.restart(second);
  lab.wait(while1, 3);

  const third = lab.checkOneLeader() + 1;
  lab.crash(third);
  lab.one(lab.command(), 2, true);
  lab.restart(third);
  lab.one(lab.command(), 3, true);
});

test("Persist23C: no committed entry is lost in five rounds of rolling crashes", () => {
  const lab = new Lab({ servers: 5 });
  for (let round = 0; round < 5; round++) {
    lab.one(lab.command(), 5, true);
    const leader = lab.checkOneLeader();
    lab.crash(leader + 1);
    lab.crash(leader + 2);
    lab.one(lab.command(), 3, true);
    for (const at of [0, 3, 4]) lab.crash(leader + at);
    lab.restart(leader + 1);
    lab.restart(leader + 2);
    lab.sleep(1000);
    lab.restart(leader + 3);
    lab.one(lab.command(), 3, true);
    lab.restart(leader + 4);
    lab.restart(leader);
  }
  lab.one(lab.command(), 5, true);
});

test("Persist33C: a partitioned leader and a follower crash, and the leader's partition is reconnected first", () => {
  const lab = new Lab({ servers: 3 });
  lab.one(lab.command(), 3, true);
  const leader = lab.checkOneLeader();
  lab.disconnect(leader + 2);
  lab.one(lab.command(), 2, true);
  lab.crash(leader);
  lab.crash(leader + 1);
  lab.connect(leader + 2);
  lab.restart(leader);
  lab.one(lab.command(), 2, true);
  lab.restart(leader + 1);
  lab.one(lab.command(), 3, true);
});

/**
 * Usually sleeps for a few milliseconds, which is about as long as a commit takes, and occasionally
 * for up to half a second.
 */
function pauseBriefly(lab: Lab): void {
  lab.sleep(lab.random.below(10) === 0 ? lab.random.below(500) : lab.random.below(13));
}

function newestLeader(lab: Lab): number | null {
  let leader: number | null = null;
  for (const at of lab.all) {
    if (lab.isUp(at) && lab.start(at, lab.command()) !== "not-leader") leader = at;
  }
  return leader;
}

test("Figure83C: a thousand leaders crash before or after a command is committed, and nothing committed is lost [slow]", () => {
  const lab = new Lab({ servers: 5 });
  lab.one(lab.command(), 1, true);
  let crashes = 0;
  for (let round = 0; round < 1000; round++) {
    const leader = newestLeader(lab);
    pauseBriefly(lab);
    if (leader !== null) {
      lab.crash(leader);
      crashes += 1;
    }
    if (lab.all.filter((at) => lab.isUp(at)).length >= 3) continue;
    const at = lab.random.below(5);
    if (!lab.isUp(at)) lab.restart(at);
  }
  for (const at of lab.all) if (!lab.isUp(at)) lab.restart(at);
  lab.one(lab.command(), 5, true);
  expect(crashes).toBeGreaterThan(10);
});

test("UnreliableAgree3C: five concurrent commands are committed although a tenth of all messages is lost [slow]", () => {
  const lab = new Lab({ servers: 5 });
  lab.tap.reliability = "unreliable";
  for (let round = 1; round < 50; round++) {
    lab.agree(
      Array.from({ length: 5 }, () => lab.command()),
      1,
      true,
    );
  }
  lab.tap.reliability = "reliable";
  lab.one(lab.command(), 5, true);
});

test("Figure8Unreliable3C: servers agree after leaders were isolated and responses were delayed by seconds [slow]", () => {
  const lab = new Lab({ servers: 5 });
  lab.tap.reliability = "unreliable";
  lab.one(lab.command(), 1, true);
  let cut = 0;
  // The course runs 1000 rounds. Leaders are elected less often here, because pre-vote needs two
  // successful rounds of requests.
  for (let round = 0; round < 4000; round++) {
    if (round === 200) lab.tap.reliability = "unreliable-long-reordering";
    const leader = newestLeader(lab);
    pauseBriefly(lab);
    if (leader !== null && lab.isConnected(leader) && lab.random.below(2) === 0) {
      lab.disconnect(leader);
      cut += 1;
    }
    if (lab.all.filter((at) => lab.isConnected(at)).length < 3) lab.connect(lab.random.below(5));
  }
  lab.connect(...lab.all);
  // The servers must agree within ten seconds, while two out of three responses are still delayed
  // by up to 2.2 s.
  lab.one(lab.command(), 5, true);
  expect(cut).toBeGreaterThan(10);
});

/**
 * Runs twenty rounds of 700 ms, in which servers disconnect, crash and restart while three clients
 * submit commands.
 */
function churn(reliability: "reliable" | "unreliable"): void {
  const lab = new Lab({ servers: 5 });
  lab.tap.reliability = reliability;
  const clients = churnClients(lab, 3);
  for (let round = 0; round < 20; round++) {
    if (lab.random.below(1000) < 200) lab.disconnect(lab.random.below(5));
    if (lab.random.below(1000) < 500) {
      const at = lab.random.below(5);
      if (!lab.isUp(at)) lab.restart(at);
      lab.connect(at);
    }
    if (lab.random.below(1000) < 200) {
      const at = lab.random.below(5);
      if (lab.isUp(at)) lab.crash(at);
    }
    work(lab, clients, 700);
  }
  lab.sleep(1000);
  lab.tap.reliability = "reliable";
  for (const at of lab.all) {
    if (!lab.isUp(at)) lab.restart(at);
    lab.connect(at);
  }
  lab.one(lab.command(), 5, true);
  const agreed = clients.flatMap((client) => client.agreed);
  expect(agreed.length).toBeGreaterThan(20);
  // The lab has already checked that no other entry was applied at these indexes.
  for (const { index, command } of agreed) expect(lab.holds(index, command)).toBe(true);
}

function work(lab: Lab, clients: readonly ChurnClient[], ms: number): void {
  for (let passed = 0; passed < ms; passed += 10) {
    for (const client of clients) client.work();
    lab.sleep(10);
  }
}

test("ReliableChurn3C: a command that a client saw committed stays in the log [slow]", () =>
  churn("reliable"));

test("UnreliableChurn3C: a command that a client saw committed stays in the log, even if a tenth of all messages is lost [slow]", () =>
  churn("unreliable"));
