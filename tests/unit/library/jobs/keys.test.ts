/** Lists of queues and imports recognize the keys of a queue by patterns. */
import { expect, test } from "bun:test";
import { isQueueKey } from "../../../../src/backup/live-keys.ts";
import { keysOfQueue, queueKeyPattern } from "../../../../src/library/recipes/queue/jobs.ts";

const { name, anyWaiting: _, ...parts } = keysOfQueue("billing/mail");

test.each(Object.entries(parts))("the keys of `%s` belong to their queue", (_, start) => {
  const key = start.endsWith("/") ? `${start}x` : start;
  expect([queueKeyPattern.exec(key)?.[1], isQueueKey(key)]).toEqual([name, true]);
});

test.each(["queue/q/:clocks", "queue/q/:notes/x", "queue/q/tick/x", "my/queue/q/:clock"])(
  "%s is an ordinary key",
  (key) => expect([queueKeyPattern.test(key), isQueueKey(key)]).toEqual([false, false]),
);
