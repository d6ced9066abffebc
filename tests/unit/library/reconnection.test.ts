/** Tests which backoffs end with an outage, and that waiting for its end costs one request. */
import { expect, mock, test } from "bun:test";
import { BoatError, TimeoutError } from "../../../src/library/errors.ts";
import { Reconnection } from "../../../src/library/host/reconnection.ts";
import { settle } from "../../support/harness/stubs.ts";

const timeout = (code: string) => new TimeoutError(code, { code, applied: "no" });
const timedOut = { kind: "failed", failure: { isTimeout: true } };

function playConnection() {
  const clock = { time: 0, now: () => clock.time };
  const reads = [];
  const send = (_, timeoutMs) => new Promise((resolve) => reads.push({ timeoutMs, resolve }));
  async function answer(outcome) {
    clock.time += reads.at(-1).timeoutMs;
    reads.at(-1).resolve(outcome);
    await settle();
  }
  const { after } = new Reconnection({ send }, clock);
  return { after, answer, timeouts: () => reads.map(({ timeoutMs }) => timeoutMs) };
}

test.each([
  timeout("no-answer"),
  timeout("busy"),
  new BoatError("", { code: "unreachable", applied: "no" }),
  new Error("fault"),
])("the backoff after other errors is not cut short (case %#)", (error) => {
  const { after, timeouts } = playConnection();
  expect([after(error, 1000), timeouts()]).toEqual([undefined, []]);
});

test.each([{ kind: "committed" }, { kind: "failed", failure: { isTimeout: false } }])(
  "tasks share one read, and all resume when its outcome is %j",
  async (outcome) => {
    const { after, answer, timeouts } = playConnection();
    const resume = mock();
    after(timeout("unreachable"), 3000).then(resume);
    after(timeout("no-leader"), 1000).then(resume);
    await answer(outcome);
    expect([resume.mock.calls.length, timeouts()]).toEqual([2, [3000]]);
  },
);

test("reads stop when the last backoff is over, and start again after the next failure", async () => {
  const { after, answer, timeouts } = playConnection();
  const resume = mock();
  for (const ms of [1000, 5000, 2000]) after(timeout("unreachable"), ms).then(resume);
  await answer(timedOut);
  await answer(timedOut);
  expect(timeouts()).toEqual([1000, 4000]);
  after(timeout("unreachable"), 700);
  expect([resume.mock.calls.length, timeouts()]).toEqual([0, [1000, 4000, 700]]);
});

test("the end of one outage does not cut short the backoff of the next", async () => {
  const { after, answer, timeouts } = playConnection();
  const resume = mock();
  after(timeout("unreachable"), 1000);
  await answer({ kind: "committed" });
  after(timeout("unreachable"), 700).then(resume);
  await settle();
  expect([resume.mock.calls.length, timeouts()]).toEqual([0, [1000, 700]]);
});
