/** Tests that a suggested command names a queue and a group exactly, whatever they contain. */
import { expect, test } from "bun:test";
import { formatAdvice, shellQuote } from "../../../src/base/command-line.ts";
import { withDataFlag } from "../../../src/base/data-flag.ts";
import { splitAtCode } from "../../../src/base/references.ts";
import { formatSexp, parseSexp } from "../../../src/base/sexpr.ts";
import { wrapLine } from "../../../src/cli/output/layout.ts";
import { remedyLines } from "../../../src/cli/output/status-warnings.ts";
import { withOptionNames } from "../../../src/embedded/errors.ts";
import { limitUseOfSexp, limitUseToSexp } from "../../../src/machine/shared-limits.ts";
import { explainUsage } from "../../../src/operations/queues/queue-usage.ts";
import { posixTest } from "../../support/harness/skip.ts";
import { errorOf, times, useBench } from "../library/recipe-support.ts";
import { queueCommands } from "./queue-support.ts";

const t = useBench();

const names = [
  "Acme (EU)",
  "the `best` shop",
  "`client get a`",
  'it\'s  "$(quoted)" \\x28',
  "a --data b --memory-max 1",
  "-all",
  "a\u001b[2J'b\\n",
  "line\nbreak\ttab\u202e\u0085",
  "-100%!\u0007\n\n",
  "größe 日本",
];

/** Splits each command line into its words, using a real shell. */
function wordsOf(commands: readonly string[]): string[][] {
  const script = commands.map((command) => `printf '%s\\0' ${command}; printf '\\1'`).join("\n");
  const { stdout } = Bun.spawnSync(["bash", "-c", script]);
  const lines = stdout.toString().split("\u0001").slice(0, -1);
  return lines.map((line) => line.split("\0").slice(0, -1));
}

const adviceFor = (queue: string, group: string) =>
  explainUsage({
    queue,
    open: 9,
    failed: 0,
    completed: 0,
    other: 0,
    limits: {},
    largest: { group, waiting: 1, delayed: 0, running: 0, failed: 0, isPaused: false },
  });

posixTest(
  "the command in `doctor` survives the node's status, the added flags, line wrapping and a shell",
  () => {
    const commands = names.map((name) => {
      const { content, remedy } = adviceFor(name, name);
      const sent = { limit: "bytes", used: 9, max: 9, top: { name: content, used: 9, remedy } };
      const status = formatSexp(limitUseToSexp(sent));
      // Clients search the status text for lists, so a name must not open one.
      expect(status.match(/\(/g)).toHaveLength(7);
      const use = limitUseOfSexp(parseSexp(status));
      expect(use).toEqual(sent);
      const [line] = remedyLines([use], { data: "my state" });
      expect(line).not.toMatch(/\p{Cc}|\u202e/u);
      return splitAtCode(wrapLine(line, 30))[1];
    });
    const start = ["rusty-boat", "client", "queue", "cancel"];
    expect(wordsOf(commands)).toEqual(
      names.map((name) =>
        name.startsWith("-")
          ? [...start, `--group=${name}`, "--data", "my state", "--", name]
          : [...start, name, "--group", name, "--data", "my state"],
      ),
    );
  },
);

posixTest("a quoted word stands for the same bytes in a shell", () => {
  expect(wordsOf([names.map(shellQuote).join(" ")])).toEqual([names]);
});

test("rewriting a message's flags and commands leaves the names in it alone", () => {
  for (const name of names) {
    const message = (command: string) =>
      `queue ${JSON.stringify(name)} is full. Run \`${command}\``;
    expect(withDataFlag(withOptionNames(message("cluster doctor")), "state")).toBe(
      message("rusty-boat cluster doctor --data state"),
    );
  }
});

test("no command is suggested for a name that a shell would cut short", () => {
  expect(formatAdvice(adviceFor("q", "acme\0x").remedy)).toStartWith("the library's `cancel`");
});

posixTest(
  "the command in a `store-full` error is printable, and deletes the jobs of that group",
  async () => {
    const [name, group] = ["-app/q", "-a\u001b`b"];
    const secret = await t.boat.createKey("app", { write: "-app/", quotaBytes: 200_000 });
    const queue = (await t.cluster.connect({ secret })).queue(name);
    await queue.addMany(times(10, () => ({ data: "x".repeat(10_000), group })));
    await queue.add(0, { group: "-a" });
    const { message } = await errorOf(queue.add("x".repeat(150_000)));
    expect(message).not.toContain("\u001b");
    const command = splitAtCode(message).find((part) => part.startsWith("rusty-boat client queue"));
    const [[, , , verb, ...words]] = wordsOf([command]);
    const run = await queueCommands(t);
    expect((await run([verb, "--yes", ...words].join(" "))).stdout).toBe("ok  10 jobs cancelled\n");
  },
);

test("a command in a node's status has the fields that release 0.5.0 requires, even if one is empty", () => {
  const usage = { queue: "q", open: 0, failed: 0, completed: 0, other: 9, limits: {} };
  expect(JSON.stringify(explainUsage(usage).remedy[0])).toBe(
    '{"command":"client queue remove","args":["q"],"options":{}}',
  );
});
