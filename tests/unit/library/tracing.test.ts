/** Tests subscribers to the library's tracing channels. */
import { expect, onTestFinished, test } from "bun:test";
import { tracingChannel } from "node:diagnostics_channel";
import { testCluster } from "../../../src/testing.ts";

test.each(["start", "asyncEnd", "error"] as const)(
  "a failed call is published even if only `%s` has a subscriber",
  async (event) => {
    await using cluster = await testCluster({ nodes: 1 });
    const boat = await cluster.connect();
    cluster.kill(1);
    const messages: unknown[] = [];
    const onMessage = (message: unknown) => void messages.push(message);
    const channel = tracingChannel("rusty-boat:call")[event];
    channel.subscribe(onMessage);
    onTestFinished(() => void channel.unsubscribe(onMessage));
    await expect(boat.increment("k", 1, { timeoutMs: 100 })).rejects.toThrow();
    expect(messages).toMatchObject([{ attributes: { "db.query.text": "incr k" } }]);
  },
);
