/** Tests how often the gateway repeats its request for history. */
import { afterEach, expect, test } from "bun:test";
import { etcdError } from "../../../src/gateway/etcd/errors.ts";
import { HistoryKeeper } from "../../../src/gateway/etcd/keys/history-keeper.ts";
import { restoreStubs, stubTime } from "../../support/harness/stubs.ts";

afterEach(restoreStubs);

test.each([
  ["backs off after a timeout", etcdError("timeout"), 1500],
  ["does not back off while there is no leader", etcdError("noLeader"), 400],
])("the request %s", async (_, error, expectedMs) => {
  const time = stubTime();
  const { promise, resolve } = Promise.withResolvers();
  let attempts = 0;
  new HistoryKeeper({ request: async () => (++attempts < 5 ? Promise.reject(error) : resolve()) });
  await time.finish(promise);
  expect(time.now()).toBe(expectedMs);
});
