/** Tests which instances of an application choose to run the backup. Time is simulated. */
import { afterEach, expect, test } from "bun:test";
import { BackupDuty } from "../../../src/embedded/backup/backup-duty.ts";
import { restoreStubs, stubTime } from "../../support/harness/stubs.ts";

afterEach(restoreStubs);

const kinds = {
  app: { offersBackup: true },
  standalone: {},
  removed: { offersBackup: true, role: "removed" },
  leaderless: { offersBackup: true, leader: null },
  stranger: { offersBackup: true, leader: 9 },
};

/** `members` lists the kinds of nodes 1, 2 and 3. A node can also be "down". */
function cluster(members: string, leader: number) {
  const time = stubTime();
  const state = { members, leader, term: 1, makesBackup: true, requests: 0 };
  const ids = [1, 2, 3];
  const statusOf = (id) => {
    const kind = kinds[state.members.split(" ")[id - 1]];
    const role = id === state.leader ? "leader" : "follower";
    return kind && { id, role, leader: state.leader, term: state.term, ...kind };
  };
  const node = {
    isInCharge: ({ role }) => role === "leader" && state.makesBackup,
    makesBackup: () => state.makesBackup,
    client: { report: () => ids.map((id) => ({ id, address: id })) },
    async statusAt(id, timeoutMs) {
      state.requests += 1;
      return statusOf(id) ?? time.sleep(timeoutMs).then(() => null);
    },
  };
  const duties = ids.map(() => new BackupDuty(node));
  const poll = () =>
    ids.filter((id) => statusOf(id)?.offersBackup && duties[id - 1].update(statusOf(id)));
  async function chosenAfter(ms, change = {}) {
    Object.assign(state, change);
    for (let passed = 0; passed < ms; passed += 500) {
      poll();
      await time.advance(500);
    }
    return poll();
  }
  return { state, chosenAfter };
}

test.each([
  ["app app app", 3, [3]],
  ["app app standalone", 3, [1]],
  ["standalone app app", 1, [2]],
  ["standalone standalone app", 2, [3]],
  ["down app standalone", 3, [2]],
  ["removed app standalone", 3, [2]],
  ["leaderless app standalone", 3, [2]],
  ["stranger app standalone", 3, [2]],
  ["app app down", 3, []],
])("with the nodes '%s' and leader %d, the backup runs on %j", async (members, leader, chosen) => {
  expect(await cluster(members, leader).chosenAfter(4000)).toEqual(chosen);
});

test("the backup moves when an instance fails or returns, and when the leader changes", async () => {
  const { chosenAfter } = cluster("app app standalone", 3);
  expect(await chosenAfter(500)).toEqual([1]);
  expect(await chosenAfter(6000, { members: "down app standalone" })).toEqual([2]);
  expect(await chosenAfter(6000, { members: "app app standalone" })).toEqual([1]);
  expect(await chosenAfter(6000, { members: "app app down" })).toEqual([1]);
  expect(await chosenAfter(0, { leader: 2, term: 2 })).toEqual([2]);
});

test("a process that leaves the backup to another one in its folder is never chosen", async () => {
  const { chosenAfter } = cluster("app standalone standalone", 3);
  expect(await chosenAfter(4000, { makesBackup: false })).toEqual([]);
});

test.each(["app", "down"])("followers send few requests to a leader that is '%s'", async (kind) => {
  const { state, chosenAfter } = cluster(`app app ${kind}`, 3);
  await chosenAfter(9500);
  expect(state.requests).toBeLessThanOrEqual(10);
});
