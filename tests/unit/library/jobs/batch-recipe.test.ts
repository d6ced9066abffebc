/** Runs the recipe "A job after a batch" from docs/patterns/batch.md. */
import { expect, test } from "bun:test";
import { type Boat, SnoozeError } from "../../../../src/index.ts";
import { examplesIn } from "../../../support/harness/examples.ts";
import { sweep } from "../../../support/harness/sweep.ts";
import { times, useBench } from "../recipe-support.ts";
import { useWarnings } from "./support.ts";

const t = useBench();
const warnings = useWarnings();
const AsyncFunction = (async () => undefined).constructor;
const example = (await examplesIn("patterns/batch.md")).find((code) => code.includes("uploads"))!;
const workers = example
  .replace(/^(import|await uploads\.add).*/gm, "")
  .replaceAll("await using", "const");
const program = new Bun.Transpiler({ loader: "ts" }).transformSync(workers);
const startWorkers = (boat: Pick<Boat, "get" | "queue">): Promise<void> =>
  AsyncFunction("boat", "SnoozeError", program)(boat, SnoozeError);

/** Uploads rows of which every tenth is invalid, and returns the ID of the batch. */
async function upload(rows: number): Promise<string> {
  const file = `upload/${rows}`;
  await t.boat.put(
    file,
    times(rows, (at) => (at % 10 === 0 ? "invalid" : '{"amount":1}')),
  );
  return (await t.boat.queue("uploads").add({ file })).id;
}

const summariesOf = async (batch: string) =>
  (await t.boat.history(`summary/${batch}`)).map((version) => version.json());

test("each batch gets one summary, after the last retry of its own rows", async () => {
  const batches = [await upload(0), await upload(30), await upload(10)];
  await t.boat.queue("rows").pause({ group: batches[2] });
  await startWorkers(t.boat);
  await t.cluster.advance("10s");
  expect(await Promise.all(batches.map(summariesOf))).toEqual([
    [{ failed: 0 }],
    [{ failed: 3 }],
    [],
  ]);
});

test.each(sweep({ sample: [15], whole: [0, 15, 30] }))(
  "if the process dies after adding %d of 30 rows, each row counts once",
  async (added) => {
    const batch = await upload(30);
    // The first process hangs in `addMany`, while its other workers finish the rows added so far.
    await startWorkers({
      get: (key) => t.other.get(key),
      queue(name, options) {
        const addMany = async (jobs) => {
          await t.other.queue(name, options).addMany(jobs.slice(0, added));
          await new Promise(() => undefined);
        };
        return Object.assign(t.other.queue(name, options), { addMany });
      },
    });
    await t.cluster.advance("6s");
    t.other.close();
    await t.cluster.skip("50m");
    expect(await summariesOf(batch)).toEqual([]);

    await startWorkers(t.boat);
    await t.cluster.advance("30s");
    expect(await summariesOf(batch)).toEqual([{ failed: 3 }]);
    const { revision: at } = (await t.boat.get(`summary/${batch}`))!;
    expect((await t.boat.get("total", { at }))?.text()).toBe("27");
    expect(warnings.filter(({ code }) => code !== "job-failed")).toEqual([]);
  },
);
