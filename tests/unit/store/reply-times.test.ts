/**
 * Tests that key timestamps are removed from every part of a reply for clients of earlier releases.
 */
import { expect, test } from "bun:test";
import { replyHasTimes, replyWithoutTimes } from "../../../src/store/operations/times.ts";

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
  "key timestamps can be detected in and removed from a reply of kind %s",
  (_, reply) => {
    for (const times of [{}, { expiresAt: 0 }, { changedAt: 0 }, { expiresAt: 1, changedAt: 2 }]) {
      expect(replyHasTimes(reply(times))).toBe(Object.keys(times).length > 0);
      expect(replyWithoutTimes(reply(times))).toStrictEqual(reply({}));
    }
  },
);
