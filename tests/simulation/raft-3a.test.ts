/**
 * MIT 6.5840 lab 3A, elections, with the course's test names. The comments point out any
 * differences from the course.
 */
import { expect, test } from "bun:test";
import { Lab } from "./lab.ts";

test("InitialElection3A: a leader is elected, all servers are in its term, and without failures it remains leader", () => {
  const lab = new Lab({ servers: 3 });
  const leader = lab.checkOneLeader();
  lab.sleep(50);
  const term = lab.checkTerms();
  expect(term).toBeGreaterThanOrEqual(1);
  lab.sleep(2000);
  // The course only warns if the term changes. Here this is an error.
  expect(lab.checkTerms()).toBe(term);
  expect(lab.checkOneLeader()).toBe(leader);
});

test("ReElection3A: a lost leader is replaced, its return is not disruptive, and without a quorum there is no leader", () => {
  const lab = new Lab({ servers: 3 });
  const first = lab.checkOneLeader();
  lab.disconnect(first);
  const second = lab.checkOneLeader();
  lab.connect(first);
  expect(lab.checkOneLeader()).toBe(second);

  lab.disconnect(second, second + 1);
  lab.sleep(2000);
  lab.checkNoLeader();

  lab.connect(second + 1);
  lab.checkOneLeader();
  lab.connect(second);
  lab.checkOneLeader();
});

test("ManyElections3A: with any three of seven servers disconnected there is one leader", () => {
  const lab = new Lab({ servers: 7 });
  lab.checkOneLeader();
  for (let round = 1; round < 10; round++) {
    const off = [0, 0, 0].map(() => lab.random.below(7));
    lab.disconnect(...off);
    lab.checkOneLeader();
    lab.connect(...off);
  }
  lab.checkOneLeader();
});
