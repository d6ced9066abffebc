/**
 * Runs the text scenarios in tests/scenarios. `REWRITE=1` updates their expected output. Commit
 * such changes only if you can explain them.
 */
import { expect, test } from "bun:test";
import { Glob } from "bun";
import { runScenario } from "../support/harness/scenario.ts";
import { formatScenario, parseScenario } from "../support/harness/scenario-text.ts";

const folder = import.meta.dir;
const linesMax = 60;

for (const name of [...new Glob("*.txt").scanSync(folder)].sort()) {
  test(`scenario ${name} produces its expected output`, async () => {
    const text = await Bun.file(`${folder}/${name}`).text();
    const played = formatScenario(runScenario(parseScenario(text)));
    if (process.env["REWRITE"] === "1") await Bun.write(`${folder}/${name}`, played);
    else expect(played).toBe(text);
    expect(played.split("\n").length - 1, "longer is two files").toBeLessThan(linesMax);
  });
}
