/**
 * Tests that key timestamps are removed from every part of a reply.
 */
import { expect, test } from "bun:test";
import { replyWithoutTimes } from "../../../src/operations/key-timestamps.ts";
import { withTimesOfChanges } from "../../../src/store/time/revision-times.ts";

const replies = {
  found: (times) => ({ kind: "found", revision: 2, ...times }),
  listed: (times) => ({ kind: "listed", items: [{ key: "a" }, { key: "b", ...times }] }),
  history: (times) => ({ kind: "history", items: [{ key: "a", ...times }] }),
  transacted: (times) => ({
    kind: "transacted",
    replies: [{ kind: "written" }, replies.listed(times)],
  }),
};

test.each(Object.entries(replies))(
  "key timestamps can be removed from a reply of kind %s",
  (_, reply) => {
    for (const times of [{}, { expiresAt: 0 }, { changedAt: 0 }, { expiresAt: 1, changedAt: 2 }]) {
      expect(replyWithoutTimes(reply(times))).toStrictEqual(reply({}));
    }
  },
);

test.each([[{}], [{ leaseTag: 7 }], [{ expiresAt: 9000 }]])(
  "the reply to a get keeps the fields %j when it gets the time of its change",
  (fields) => {
    const store = { revisionTimes: [{ revisions: [2], times: [5000] }] };
    const value = new Uint8Array(1);
    const found = {
      kind: "found",
      revision: 3,
      created: 2,
      version: 2,
      lease: 4,
      value,
      ...fields,
    };
    expect(withTimesOfChanges(store, found)).toEqual({ ...found, changedAt: 5000 });
  },
);
