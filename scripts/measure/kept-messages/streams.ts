/** The calls of `measure kept-messages`, for rusty-boat and for the streams of a durable Valkey. */
import { setImmediate as nextTurn } from "node:timers/promises";
import { connectBoat, connectRedis } from "../bursts/clients.ts";
import type { Target } from "../bursts/plan.ts";
import { durableWriter, waitForReplicas } from "../cache-messages/calls.ts";

type OnMessage = (text: string) => void;

export type Streams = {
  /** Resolves to the ID once the message is durable. A message without `keepMs` has none. */
  readonly publish: (channel: string, text: string, keepMs?: number) => Promise<string | undefined>;
  /** Starts at the oldest message if `after` is undefined. Resolves to a function that stops. */
  readonly subscribe: (
    channel: string,
    onMessage: OnMessage,
    after?: string,
  ) => Promise<() => void>;
};

function onMissed(): never {
  process.stderr.write("a subscriber has missed messages\n");
  process.exit(1);
}

async function openBoat(target: Exclude<Target, { kind: "valkey" }>): Promise<Streams> {
  const boat = await connectBoat(target);
  const subscriber = target.kind === "embedded" ? boat : await connectBoat(target);
  return {
    async publish(channel, text, keepMs) {
      if (keepMs === undefined) return void (await boat.publish(channel, text));
      return (await boat.publish(channel, text, { keepMs })).id;
    },
    async subscribe(channel, onMessage, after) {
      const subscription = await subscriber.subscribe(
        channel,
        (message) => onMessage(message.text()),
        { after, fromOldest: true, onMissed },
      );
      return () => subscription.close();
    },
  };
}

/** The messages of one turn share a pipeline and a WAITAOF. Each reader blocks its own connection. */
async function openValkey(target: Extract<Target, { kind: "valkey" }>): Promise<Streams> {
  await waitForReplicas(connectRedis(target));
  const write = durableWriter(target);
  let commands: (string | number)[][] = [];
  let replies: Promise<unknown[]> = Promise.resolve([]);

  async function writeAfter(previous: Promise<unknown>): Promise<unknown[]> {
    await Promise.all([previous, nextTurn()]);
    const batch = commands;
    commands = [];
    return await write(batch);
  }

  return {
    async publish(channel, text, keepMs = 0) {
      if (commands.length === 0) replies = writeAfter(replies);
      const trim = ["MINID", "~", Date.now() - keepMs];
      const at = commands.push(["XADD", channel, ...trim, "*", "text", text]) - 1;
      return (await replies)[at] as string;
    },
    async subscribe(channel, onMessage, first = "0") {
      const reader = connectRedis(target);
      await reader.ping();
      let isStopped = false;
      async function read(): Promise<void> {
        for (let after = first; !isStopped;) {
          const words = ["COUNT", 1000, "BLOCK", 0, "STREAMS", channel, after];
          const [[, entries]] = await reader.xread(...words);
          for (const [id, [, text]] of entries) {
            after = id;
            onMessage(text);
          }
        }
      }
      read().catch((error: unknown) => isStopped || Promise.reject(error));
      return () => {
        isStopped = true;
        reader.disconnect();
      };
    },
  };
}

export const openStreams = (target: Target): Promise<Streams> =>
  target.kind === "valkey" ? openValkey(target) : openBoat(target);
