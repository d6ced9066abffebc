/** Tests how calls appear on the tracing channels. */
import { expect, test } from "bun:test";
import { Channel, describeOperation, within } from "../../../../src/library/tracing.ts";
import { failure } from "./support.ts";

test.each([
  ["busy", failure("busy")],
  ["RangeError", new RangeError()],
  ["_OTHER", "text"],
])("a failed call is traced with error.type %s", async (type, error) => {
  const [channel, message] = [new Channel("unused"), { attributes: {} }];
  await expect(channel.publish(message, () => Promise.reject(error))).rejects.toBe(error);
  expect([message.attributes, channel.hasSubscribers]).toEqual([{ "error.type": type }, false]);
});

test("a trace names the key or prefix, and a subscriber can wrap the call", () => {
  expect(
    [{ kind: "delete-range", prefix: "p" }, { kind: "get", key: "k" }, { kind: "txn" }].map(
      describeOperation,
    ),
  ).toEqual([
    { name: "delete", subject: "p" },
    { name: "get", subject: "k" },
    { name: "txn", subject: "" },
  ]);
  expect(
    [null, {}, { within: (work) => [work()] }].map((message) => within(message, () => 1)),
  ).toEqual([1, 1, [1]]);
});
