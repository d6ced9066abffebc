/** The calls of `measure cache-messages`, for rusty-boat and for both setups of Valkey. */
import { setTimeout as sleep } from "node:timers/promises";
import { connectBoat, connectRedis } from "../bursts/clients.ts";
import type { Target } from "../bursts/plan.ts";
import { callersMax, type System } from "./plan.ts";

export type Calls = {
  readonly get: (key: string) => Promise<string | null | undefined>;
  /** Resolves to true if the value was stored. */
  readonly put: (key: string, value: string) => Promise<boolean>;
  readonly publish: (text: string) => Promise<unknown>;
};

type OnMessage = (text: string) => void;
type Command = (string | number)[];
type ValkeyTarget = Extract<Target, { kind: "valkey" }>;

const ttlMs = 3_600_000;
const channel = "news";

async function openBoat(
  target: Exclude<Target, ValkeyTarget>,
  onMessage: OnMessage,
): Promise<Calls> {
  const boat = await connectBoat(target);
  const subscriber = await connectBoat(target);
  await subscriber.subscribe(channel, (message) => onMessage(message.text()), {
    onMissed() {
      process.stderr.write("the subscriber has missed messages\n");
      process.exit(1);
    },
  });
  const cache = boat.cache("pages");
  return {
    get: async (key) => (await cache.get(key))?.text(),
    put: (key, value) => cache.put(key, value, { ttlMs }),
    publish: (text) => boat.publish(channel, text),
  };
}

async function openVolatileValkey(target: ValkeyTarget, onMessage: OnMessage): Promise<Calls> {
  const redis = connectRedis(target);
  const subscriber = connectRedis(target);
  await subscriber.on("message", (_: string, text: string) => onMessage(text)).subscribe(channel);
  return {
    get: (key) => redis.get(key),
    put: async (key, value) => (await redis.set(key, value, "PX", ttlMs)) === "OK",
    publish: (text) => redis.publish(channel, text),
  };
}

/**
 * Returns a function that runs commands, and waits until the primary and one replica have synced them.
 * WAITAOF blocks its connection, so each concurrent write has its own.
 */
export function durableWriter(target: ValkeyTarget): (commands: Command[]) => Promise<unknown[]> {
  const idle = Array.from({ length: callersMax }, () => connectRedis(target));
  const prompter = connectRedis(target);
  let isPrompting = false;

  /** A replica reports a sync only once per second, unless another WAITAOF asks for it. */
  async function promptReplicas(): Promise<void> {
    isPrompting = true;
    const moreReplicasThanExist = 3;
    while (idle.length < callersMax) await prompter.call("WAITAOF", 0, moreReplicasThanExist, 1);
    isPrompting = false;
  }

  return async (commands) => {
    const connection = idle.pop();
    const pipeline = connection.pipeline();
    for (const words of commands) pipeline.call(...words);
    const pending = pipeline.call("WAITAOF", 1, 1, 0).exec();
    if (!isPrompting) void promptReplicas();
    const results: [error: Error | null, reply: unknown][] = await pending;
    idle.push(connection);
    for (const [error] of results) if (error !== null) throw error;
    return results.map(([, reply]) => reply);
  };
}

export async function waitForReplicas(redis: ReturnType<typeof connectRedis>): Promise<void> {
  while ((await redis.info("replication")).match(/state=online/g)?.length !== 2) await sleep(100);
}

/** Valkey does not store what PUBLISH sends, so the messages are the entries of a stream. */
async function openDurableValkey(target: ValkeyTarget, onMessage: OnMessage): Promise<Calls> {
  const redis = connectRedis(target);
  await waitForReplicas(redis);
  const writeAll = durableWriter(target);
  const write = async (...words: Command): Promise<unknown> => (await writeAll([words]))[0];

  async function readStream(): Promise<never> {
    const subscriber = connectRedis(target);
    for (let after = "0"; ;) {
      const [[, entries]] = await subscriber.xread("BLOCK", 0, "STREAMS", channel, after);
      for (const [id, [, text]] of entries) {
        after = id;
        onMessage(text);
      }
    }
  }
  void readStream();

  return {
    get: (key) => redis.get(key),
    put: async (key, value) => (await write("SET", key, value, "PX", ttlMs)) === "OK",
    publish: (text) => write("XADD", channel, "MAXLEN", "~", 2 * callersMax, "*", "text", text),
  };
}

export function openCalls({ target, isDurable }: System, onMessage: OnMessage): Promise<Calls> {
  if (target.kind !== "valkey") return openBoat(target, onMessage);
  return (isDurable ? openDurableValkey : openVolatileValkey)(target, onMessage);
}
