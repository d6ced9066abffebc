/** Runs the manual's recipes for jobs, and checks what it says about them. */
import { expect, test } from "bun:test";
import { SnoozeError } from "../../../../src/index.ts";
import { examplesIn } from "../../../support/harness/examples.ts";
import { gate, requestsOf, times, useBench } from "../recipe-support.ts";

const t = useBench();
const examples = await examplesIn("patterns/coalescing.md", "guides/job-failures.md");
const managing = await examplesIn("guides/managing-queues.md");
const AsyncFunction = (async () => undefined).constructor;

/**
 * Runs the example that declares `queue`, and then calls `then` while the example's worker is still
 * running. In the example, a read of the job's input returns only after `afterRead` has settled.
 */
async function runExample(queue, afterRead, then) {
  const code = examples.find((one) => one.includes(`const ${queue} = `)).replace(/^import .*/, "");
  const body = `${code}; await then(typeof onChange === "function" ? onChange : null);`;
  const transpiled = new Bun.Transpiler({ loader: "ts", target: "bun" }).transformSync(body);
  const boat = {
    queue: (name) => t.boat.queue(name),
    get: (key) => t.boat.get(key).finally(afterRead),
  };
  await AsyncFunction("boat", "SnoozeError", "then", transpiled)(boat, SnoozeError, then);
}

test.each([
  ["pages", "html/home", (text) => `<p>${text}</p>`],
  ["index", "words/home", (text) => `["${text}"]`],
])("the recipe for %s merges changes, and misses none", async (queue, output, format) => {
  let reads = 0;
  const held = gate();
  const afterRead = () => ++reads && held.opened;
  await t.boat.put("page/home", "first");
  await runExample(queue, afterRead, async (onChange) => {
    const edit = (text) => t.boat.put("page/home", text).then(() => onChange("home"));
    const expectRun = async (count, text) => {
      await t.cluster.advance("10s");
      expect([reads, (await t.boat.get(output)).text()]).toEqual([count, format(text)]);
    };
    await t.cluster.advance("3s");
    expect(reads).toBe(1);
    // These changes arrive after the running job has read the page.
    for (const text of ["a", "b", "c"]) await edit(text);
    held.open();
    await expectRun(2, "c");

    await edit("later");
    await expectRun(3, "later");
  });
});

test.each([
  ["pages", "html/home"],
  ["index", "words/home"],
])("the recipe for %s handles a burst without conflicts", async (queue, output) => {
  let reads = 0;
  await runExample(
    queue,
    () => void reads++,
    async (onChange) => {
      await t.cluster.advance("10s");
      await t.boat.put("page/home", "edited");
      await t.boat.queue(queue).pause();
      await t.cluster.advance("1s");
      const requests = await requestsOf(() => Promise.all(times(30, () => onChange("home"))));
      // Each change takes one request, and the worker adds a few of its own.
      expect(requests.length).toBeLessThan(40);
      await t.boat.queue(queue).resume();
      await t.cluster.advance("10s");
      expect([reads, (await t.boat.get(output)).text()]).toEqual([
        2,
        expect.stringContaining("edited"),
      ]);
    },
  );
});

test("the recipe for debouncing waits until the changes have stopped", async () => {
  let reads = 0;
  await runExample(
    "index",
    () => void reads++,
    async (onChange) => {
      for (let change = 0; change < 5; change++) {
        await t.cluster.advance("1s");
        await onChange("home");
      }
      expect(reads).toBe(0);
      await t.cluster.advance("3s");
      expect(reads).toBe(1);
    },
  );
});

test("the recipe for snoozing holds back a customer's jobs, and uses no attempts", async () => {
  let reads = 0;
  await t.boat.put("throttled/acme", "");
  await runExample(
    "crm",
    () => void reads++,
    async () => {
      const queue = t.boat.queue("crm");
      await t.cluster.advance("1s");
      await queue.addMany(
        ["acme", "zeta"].map((group, at) => ({ data: { contact: 2 + at }, group })),
      );
      await t.boat.delete("throttled/acme");
      await t.cluster.advance("20s");
      expect([reads, await t.boat.count({ prefix: "exported/" })]).toEqual([2, 1]);
      await t.cluster.advance("20s");
      const completed = await queue.list({ state: "completed" });
      expect(completed.map(({ attempts }) => attempts)).toEqual([0, 0, 0]);
    },
  );
});

test.each(["hooks", "calls", "reports"])(
  "the example that manages the queue %s prints what its comments say",
  async (queue) => {
    const code = managing.find((one) => one.includes(`const ${queue} = `));
    const body = new Bun.Transpiler({ loader: "ts" }).transformSync(code);
    const lines = [];
    const log = (...values) => lines.push(values.join(" "));
    await AsyncFunction("boat", "console", body)(t.boat, { log });
    const comments = [...code.matchAll(/^console\.log.* \/\/ (.*)$/gm)].map(([, text]) => text);
    expect(lines).toEqual(comments);
    expect(lines).not.toBeEmpty();
  },
);

test("the admin page shows the newest jobs and the total, at a cost that does not grow", async () => {
  const code = managing.find((one) => one.includes("const shop = "));
  const body = new Bun.Transpiler({ loader: "ts" }).transformSync(code);
  let page = [];
  const show = () =>
    AsyncFunction("boat", "console", body)(t.boat, { log: (...all) => (page = all) });
  const shop = t.boat.queue("shop");
  const worker = await shop.work(() => undefined, { concurrency: 50 });
  const costs = [];
  for (const count of [20, 200]) {
    await shop.addMany(times(count, () => ({ data: "old", keepIdMs: 3_600_000 })));
    await t.cluster.advance("1s");
    costs.push((await requestsOf(show)).length);
  }
  expect(costs[1]).toBe(costs[0]);
  await worker.stop();
  await shop.add("failed", { failedWith: new Error("broken") });
  await t.cluster.advance(10);
  await shop.add("waiting");
  await show();
  const data = ["waiting", "failed", ...times(8, () => "old")];
  expect([page[0].map((job) => job.data), page[1]]).toEqual([data, 222]);
});

test("with `timeoutMs: Infinity`, `add` waits through an outage", async () => {
  const queue = t.boat.queue("q");
  t.cluster.partition([t.boat], [1]);
  const adds = Promise.allSettled([queue.add(1), queue.add(2, { timeoutMs: Infinity })]);
  await t.cluster.advance("90s");
  t.cluster.heal();
  expect((await adds).map(({ status }) => status)).toEqual(["rejected", "fulfilled"]);
});
