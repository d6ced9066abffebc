/** Tests the messages that a running backup prints for the operator. */
import { expect, test } from "bun:test";
import { formatEvent, isWarning } from "../../../src/backup/writing/events.ts";
import {
  NewStoreError,
  OlderStoreError,
  OtherStoreError,
} from "../../../src/backup/writing/ownership.ts";

const error = { message: "it has failed" };
const newCopy = "taking a new full copy";

test.each([
  [
    {
      kind: "full",
      revision: 4,
      keys: 1,
      bytes: 2048,
      path: "b/4.full",
      encrypted: true,
      recipientCount: 2,
    },
    "full copy of revision 4: 1 key, 2 KiB, encrypted for 2 keys, in b/4.full",
  ],
  [
    { kind: "following", from: 5, encrypted: false, recipientCount: 0 },
    "following the changes from revision 5; the backup is not encrypted",
  ],
  [
    { kind: "foreign-copy", path: "b/4.full" },
    expect.stringMatching(/^warning: .* b\/4.full for other keys/),
  ],
  [
    { kind: "new-recipients", recipients: [`age1pq1${"q".repeat(2000)}`], unencryptedFiles: 0 },
    expect.stringMatching(/ for age1pq1q{17}…q{8}$/),
  ],
  [
    { kind: "gap", from: 5 },
    `warning: the changes from revision 5 were compacted before they were read; ${newCopy}`,
  ],
  [
    { kind: "lost", location: "b", restorable: 1 },
    `warning: backup files are missing or damaged, so nothing after revision 1 can be restored; ${newCopy} in b`,
  ],
  [
    { kind: "lost", location: "b", restorable: 0 },
    `warning: backup files are missing or damaged, so nothing can be restored; ${newCopy} in b`,
  ],
  [
    { kind: "beside", store: "a", others: ["b", "c"] },
    "this is store a; the target also contains files from store b, c",
  ],
  [{ kind: "access-unreadable" }, expect.stringMatching(/^warning: .* requires an operator key/)],
  [{ kind: "removed", files: 2 }, "removed 2 files that --keep no longer needs"],
  [{ kind: "failed", work: "start", error }, "warning: it has failed; the backup waits"],
  [
    { kind: "failed", work: "changes", error, needsRestart: true },
    "warning: it has failed; another cluster responds, and is not backed up until you restart the backup",
  ],
  [
    { kind: "beside", store: "z", others: [..."abcdefghijk"] },
    "this is store z; the target also contains files from store b, c, d, e, f, g, h, i, j, k and 1 earlier store",
  ],
  [{ kind: "failed", work: "full", error }, "warning: it has failed; the backup continues"],
])("formats the event %j", (event, line) => {
  expect(`${isWarning(event) ? "warning: " : ""}${formatEvent(event)}`).toEqual(line);
});

test("each kind of work has its own recovery message, which is not a warning", () => {
  const events = ["start", "changes", "store", "list", "full", "remove", "access"].map((work) => ({
    kind: "recovered",
    work,
  }));
  const lines = events.map(formatEvent);
  for (const line of lines) expect(line).toMatch(/ (again|has started)$/);
  expect([new Set(lines).size, events.some(isWarning)]).toEqual([events.length, false]);
});

test("if the target belongs to another store, the error suggests a restore and a new target, the more likely fix first", () => {
  const target = { location: "b" };
  const other = "use an empty folder or prefix for this cluster";
  const restore = {
    purpose: "if the cluster has lost its keys, replace its current contents",
    command: "cluster restore",
    args: ["b"],
    options: { overwrite: true },
  };
  const shared = {
    code: "backup-of-other-store",
    message: "b contains the backup of a different store",
    effect: "nothing from this store was added to the backup",
  };
  expect(new NewStoreError(target).details).toMatchObject({
    ...shared,
    reason: "the cluster now has a new store, which can be restored from that backup",
    suggestions: [restore, other],
  });
  const older = new OlderStoreError(target, { saved: 9, current: 3 });
  expect(older).toBeInstanceOf(OtherStoreError);
  expect(older.details).toMatchObject({
    ...shared,
    reason: "the backup has revision 9, and the cluster is at revision 3",
    suggestions: [other, restore],
  });
});
