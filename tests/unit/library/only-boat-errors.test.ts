/**
 * Tests that the library throws only BoatErrors, no matter what an application passes or how late
 * the cluster responds.
 */
import { expect, spyOn, test } from "bun:test";
import { Client } from "../../../src/connection/client.ts";
import { BoatError } from "../../../src/index.ts";
import { errorOf, useBench } from "./recipe-support.ts";

const t = useBench();

/**
 * Delays replies. `delays` maps an operation kind to the delays of its next replies, in
 * milliseconds.
 */
function delayReplies(delays) {
  const { send } = Client.prototype;
  return spyOn(Client.prototype, "send").mockImplementation(function (request, onResult) {
    const ms = delays[request.operation.kind]?.shift();
    const late = (result) =>
      this.clock.scheduleAt(this.clock.now() + ms, () => onResult(result, request));
    send.call(this, request, ms === undefined ? onResult : late);
  });
}

test.each([
  [{ "lease-grant": [1900] }],
  [{ "lease-grant": [2500] }],
  [{ "lease-grant": [2500], "lease-keep-alive": [2500] }],
])("a 3 s lease is usable despite the reply delays %j", async (delays) => {
  using _ = delayReplies(delays);
  const lease = await t.boat.lease({ ttlMs: 3000, timeoutMs: 10_000 });
  await t.boat.put("k", "v", { lease });
  await t.cluster.advance(10_000);
  expect([lease.signal.aborted, (await t.boat.get("k")).text()]).toEqual([false, "v"]);
});

test.each([[{ "lease-grant": [4500] }], [{ "lease-grant": [2600], "lease-keep-alive": [2600] }]])(
  "a 3 s lease fails with a clear error after the reply delays %j",
  async (delays) => {
    using _ = delayReplies(delays);
    const error = await errorOf(t.boat.lease({ ttlMs: 3000 }));
    expect(error).toBeInstanceOf(BoatError);
    expect(error).toMatchObject({ code: "lease-lost", applied: "no" });
    expect(error.message).toContain("too long for a lease of 3000 ms");
  },
);

const circular = {};
circular.self = circular;
const wrong = [undefined, null, Number.NaN, Symbol("s"), 1n, {}, [null], circular, "\ud800"];

function methodsOf(object) {
  const internal = [
    "explainRefusal",
    "queryQueue",
    "sweepQueue",
    "txnEach",
    "removalRequests",
    "within",
    "run",
  ];
  const names = [];
  for (let one = object; one !== Object.prototype; one = Object.getPrototypeOf(one))
    names.push(...Object.getOwnPropertyNames(one));
  return names.filter(
    (name) =>
      !["constructor", "close", "dispose", ...internal].includes(name) &&
      typeof object[name] === "function",
  );
}

test("no method throws anything but a BoatError for an invalid argument in any position", async () => {
  using _ = spyOn(process, "emitWarning").mockImplementation(() => {});
  const foreign = new Set();
  const tryAll = async (owner, object) => {
    for (const name of methodsOf(object)) {
      for (const before of [[], ["k"], ["k", "v"], ["k", 1], [{}]]) {
        for (const value of wrong) {
          try {
            const result = await object[name](...before, value);
            await (result?.release ?? result?.close)?.call(result);
          } catch (error) {
            if (!(error instanceof BoatError))
              foreign.add(`${owner}.${name}, argument ${before.length + 1}: ${String(error)}`);
          }
        }
      }
    }
  };
  await t.boat.put("k", "v");
  await tryAll("entry", await t.boat.get("k"));
  await tryAll("boat", t.boat);
  await tryAll("namespace", t.boat.namespace("n/"));
  await tryAll("queue", t.boat.queue("q"));
  await tryAll("mirror", await t.boat.mirror({ prefix: "k" }));
  await t.boat
    .transact((tx) => tryAll("tx", tx))
    .catch((error) => expect(error).toBeInstanceOf(BoatError));
  expect([...foreign]).toEqual([]);
});

test("json() on an invalid value throws an error that is both a SyntaxError and a BoatError", async () => {
  await t.boat.put("k", "v");
  const entry = await t.boat.get("k");
  const error = await errorOf(() => entry.json());
  expect([error instanceof SyntaxError, error instanceof BoatError]).toEqual([true, true]);
  expect([error.code, await error.settle()]).toEqual(["invalid-value", { applied: false }]);
});
