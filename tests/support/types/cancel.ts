/** Both forms of `queue.cancel` keep their exact types. `npm run check` compiles this file. */
import type { JobSelector, Queue } from "../../../src/index.ts";

declare const queue: Queue<{ order: number }>;
type Same<A, B> =
  (<T>() => T extends A ? 1 : 2) extends <T>() => T extends B ? 1 : 2 ? true : false;

const one = await queue.cancel("order/7");
const many = await queue.cancel({ group: "acme" }, { timeoutMs: 1000 });
const untyped = await queue.cancel(JSON.parse('"order/7"'));
export const types: [
  Same<typeof one, boolean>,
  Same<typeof many, number>,
  Same<typeof untyped, boolean>,
] = [true, true, true];

// @ts-expect-error A selector has no such field.
await queue.cancel({ all: true, gruop: "acme" });
// @ts-expect-error Failed jobs are discarded, not canceled.
await queue.cancel({ state: "failed" });
// @ts-expect-error The selector form returns a number.
export const wrong: Promise<string> = queue.cancel({ all: true });

export const purge: (selector: JobSelector<"waiting">) => Promise<number> = queue.cancel;
