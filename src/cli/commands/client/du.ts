/** `client du`: shows which key prefixes use the most space in the store. */

import { formatBytes } from "../../../base/byte-size.ts";
import { keyJson } from "../../../base/bytes.ts";
import { readSelf } from "../../../connection/named-keys.ts";
import { type PrefixSizes, readPrefixSizes } from "../../../connection/prefix-sizes.ts";
import { remainderOf, type SizesOperation } from "../../../operations/sizes/sizes-read.ts";
import { countIn, keyType, option, optionalArgument } from "../../args/flag-values.ts";
import { command } from "../../command.ts";
import { formatKey, pluralize } from "../../output/format-values.ts";
import { createProgress } from "../../output/progress.ts";
import { clientArgs, withConnection } from "./context.ts";
import { execute, readResult } from "./run-operation.ts";
import { readableBy } from "./visible-reads.ts";

export const duCommand = command({
  description:
    "Show the space used by each prefix (up to the next /), largest first. Sizes are counted as for the store's quota, excluding leases and indexes.",
  args: {
    prefix: optionalArgument("Measure only keys with this prefix", keyType),
    limit: option("Maximum number of prefixes", countIn({ min: 1, max: 1_000_000, example: 20 }), {
      default: "20",
    }),
    ...clientArgs,
  },
  examples: {
    "rusty-boat client du": "see what uses the most space",
    "rusty-boat client du queue/": "the size of each queue",
  },
  onlyLists: true,
  run: (call) =>
    withConnection(call, async (scope) => {
      const { prefix = "", limit: count } = call.args;
      const { output, messages } = scope.context;
      const self = await readSelf(async (operation) => (await execute(scope, { operation })).reply);
      const readSizes = (operation: SizesOperation) => readResult(scope, { operation });
      const progress = createProgress(messages);
      const sizes = await readPrefixSizes(readSizes, {
        prefix,
        count,
        readable: await readableBy(scope, self),
        onProgress: ({ keys }) => progress(() => `measured ${pluralize(keys, "key")}`),
      });
      const { items, total, isPartial } = sizes;
      await output.print({
        text: () => formatSizes(sizes).join("\n"),
        json: () => ({
          ok: true,
          ...total,
          prefix: keyJson(prefix),
          partial: isPartial,
          prefixes: items.map((item) => ({ ...item, prefix: keyJson(item.prefix) })),
          more: remainderOf(total, items).keys > 0,
        }),
      });
    }),
});

function formatSizes({ items, total, isPartial }: PrefixSizes): readonly string[] {
  const nameOf = (prefix: string): string =>
    prefix !== total.prefix
      ? formatKey(prefix)
      : prefix === ""
        ? "(keys without /)"
        : `${formatKey(prefix)} (keys without a further /)`;
  const rest = remainderOf(total, items);
  const rows = [
    ...items.map((item) => ({ ...item, name: nameOf(item.prefix) })),
    ...(rest.keys === 0 ? [] : [{ ...rest, name: "(other prefixes; see --limit)" }]),
    { ...total, name: isPartial ? "(total of the keys that you may read)" : "(total)" },
  ];
  const keysWidth = Math.max(4, `${total.keys}`.length);
  const line = (size: string, keys: string, name: string): string =>
    `${size.padStart(10)}  ${keys.padStart(keysWidth)}  ${name}`;
  return [
    line("SIZE", "KEYS", "PREFIX"),
    ...rows.map(({ bytes, keys, name }) => line(formatBytes(bytes), `${keys}`, name)),
  ];
}
