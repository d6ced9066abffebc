/** Tests the window that limits how many writes a session can have in flight. */
import { expect, test } from "bun:test";
import { type Millis, millis } from "../../../src/base/ids.ts";
import { ClientSession } from "../../../src/client/session.ts";

const at = (ms: number): Millis => millis(ms);

test("a session acknowledges writes only up to the first incomplete write", () => {
  const session = new ClientSession(9, at(0), { window: 8, idleMsMax: 1000 });
  const [one, two, three] = [0, 0, 0].map(() => session.nextSequence(at(0)));
  expect([one, two, three]).toEqual([1, 2, 3]);
  session.acknowledge(2);
  expect(session.acknowledged).toBe(1);
  session.acknowledge(1);
  expect(session.acknowledged).toBe(3);
});

test("a session is not used after its idle limit, even if it has a write with an unknown outcome", () => {
  const session = new ClientSession(9, at(0), { window: 8, idleMsMax: 1000 });
  session.markUnknown(session.nextSequence(at(0)));
  expect(session.state(at(999))).toBe("open");
  expect(session.state(at(1000))).toBe("exhausted");
});

test("a session with a full window waits for replies, but is exhausted if a write with an unknown outcome blocks it", () => {
  const session = new ClientSession(9, at(0), { window: 2, idleMsMax: 1000 });
  session.nextSequence(at(0));
  session.nextSequence(at(0));
  expect(session.state(at(0))).toBe("full");
  session.acknowledge(2);
  expect(session.state(at(0))).toBe("full");
  session.markUnknown(1);
  expect(session.state(at(0))).toBe("exhausted");
  session.resolveUnknown(1);
  expect(session.state(at(0))).toBe("open");
});
