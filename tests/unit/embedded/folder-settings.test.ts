/** Tests which `open` options are forwarded to the owner of a shared folder. */
import { expect, test } from "bun:test";
import { mergeTuning, networkSettings } from "../../../src/embedded/sharing/folder-settings.ts";

test("all network and secret options are forwarded, and the longer heartbeat wins if the election timeouts are equal", () => {
  const names = "peers join learner replaces listen advertise secretFile insecure clusterId";
  const network = Object.fromEntries(names.split(" ").map((name) => [name, name]));
  expect(networkSettings({ ...network, data: "d", id: 1, repair: true })).toEqual(network);
  const [fast, slow] = [1, 2].map((heartbeatMs) => ({ heartbeatMs, electionMs: 50 }));
  expect([mergeTuning(fast, slow), mergeTuning(slow, fast)]).toEqual([slow, slow]);
});
