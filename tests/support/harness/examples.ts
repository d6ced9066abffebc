/** Turns the code examples in the documentation into runnable programs. */
import { join } from "node:path";

const docs = join(import.meta.dir, "../../../docs");

const blocksOf = (text: string): readonly string[] =>
  [...text.matchAll(/```ts\n([\s\S]*?)```/g)].map(([, code = ""]) => code);

/** Returns the TypeScript code blocks in documentation pages. */
export const examplesIn = async (...pages: string[]): Promise<readonly string[]> =>
  (await Promise.all(pages.map((page) => Bun.file(join(docs, page)).text()))).flatMap(blocksOf);

/**
 * The documentation pages whose TypeScript blocks run together as one program. A block may use keys
 * that earlier blocks wrote.
 */
export const libraryPages = [
  "reference/package.md",
  "guides/keys.md",
  "guides/ranges.md",
  "guides/order.md",
  "guides/transactions.md",
  "guides/mirrors.md",
  "guides/watches.md",
  "guides/locks.md",
  "guides/fencing.md",
  "guides/leases.md",
  "guides/jobs.md",
  "guides/managing-queues.md",
  "guides/schedules.md",
  "guides/job-failures.md",
  "patterns/reminder.md",
  "patterns/coalescing.md",
  "patterns/batch.md",
  "patterns/tenants.md",
  "guides/rate-limits.md",
  "guides/cache.md",
  "guides/messages.md",
  "reference/errors.md",
];

/**
 * Joins the examples from `libraryPages`, in order, into one program. The program uses a simulated
 * cluster, so it does not need a running one. A second client writes the key that the `watch`
 * example waits for.
 */
export async function libraryProgram(): Promise<string> {
  const [first = "", ...others] = await examplesIn(...libraryPages);
  const isImport = (line: string): boolean => line.startsWith("import ");
  const lines = others.flatMap((code) => ["{", ...code.split("\n"), "}"]);
  const setup = `
    import { testCluster } from "rusty-boat/testing";
    const cluster = await testCluster();
    const connect = () => cluster.connect();
    const writer = await connect();
    const write = async () => {
      await cluster.advance("1s");
      await writer.put("config/color", "green");
      if (!isFinished) await write();
    };
    let isFinished = false;
    const writing = write();`;
  const end = "isFinished = true; await writing; cluster.close();";
  const calls = lines.filter((line) => !isImport(line)).join("\n");
  return [
    ...new Set(lines.filter(isImport)),
    setup,
    first
      .replace(/^import .*$/m, "")
      .replace("boat.close();\n", `${calls}\nboat.close();\n${end}\n`),
  ].join("\n");
}
