/**
 * Tests that the library's error for a rejected request gives the reason and the limit, and keeps
 * the error code.
 */
import { expect, test } from "bun:test";
import { classifyReply } from "../../../src/client/failure.ts";
import { replyError } from "../../../src/library/errors.ts";
import type { Reply } from "../../../src/operations/command.ts";
import { testCluster } from "../../../src/testing.ts";

test.each([
  [{ kind: "range-too-large" }, "range-too-large", "too-many-keys", "at most 10000 keys"],
  [{ kind: "lease-unknown", lease: 7 }, "lease-unknown", "no-such-lease", "lease 7 does not exist"],
  [{ kind: "lease-exists", lease: 7 }, "lease-exists", "lease-exists", "lease 7 already exists"],
  [{ kind: "lease-limit", of: "leases" }, "lease-limit", "lease-limit", "100000 leases"],
  [{ kind: "lease-limit", of: "keys" }, "lease-limit", "lease-limit", "a cache entry"],
  [
    { kind: "revision-unavailable", revision: 3 },
    "revision-unavailable",
    "revision-unavailable",
    "revision 3 has been compacted",
  ],
  [
    { kind: "not-incremented", reason: "out-of-range", revision: 3 },
    "out-of-range",
    "out-of-range",
    "9007199254740991",
  ],
  [
    { kind: "txn-refused", reason: "reply-too-large", operationIndex: 1 },
    "reply-too-large",
    "reply-too-large",
    "operation 2: a transaction can read at most 2359296 bytes",
  ],
  [
    { kind: "txn-refused", reason: "no-such-lease", operationIndex: 0 },
    "no-such-lease",
    "no-such-lease",
    "may have expired",
  ],
  [{ kind: "absent" }, "absent", "no-such-key", "the key does not exist"],
])(
  "the reply %j has the code %s in the library and %s in the CLI",
  (reply, code, commandLine, text) => {
    const message = expect.stringContaining(text);
    expect(replyError(reply as Reply)).toMatchObject({ code, applied: "no", message });
    expect(classifyReply(reply as Reply).commandLine).toBe(commandLine);
  },
);

test("a call's error gives the reason, including the limit and the actual size of an oversized value", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const boat = await cluster.connect();
  await expect(boat.put("k", new Uint8Array(2 << 20))).rejects.toThrow(
    /at most 1572864 bytes.* 2097152/,
  );
  await boat.put("k", "text");
  await expect(boat.increment("k")).rejects.toThrow("the value is not a decimal integer");
});
