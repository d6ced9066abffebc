/** Tests when a node replaces its lost files. cluster/rescue.test.ts uses real nodes. */
import { expect, test } from "bun:test";
import { FileReplacer } from "../../../src/node/file-replacer.ts";
import { SimClock } from "../../../src/simulator/clock.ts";

test("nothing is written until no further file has been lost for a second", () => {
  const clock = new SimClock();
  const [actions, warnings] = [new Set(), []];
  let losses = [];
  const replacer = new FileReplacer({
    node: 1,
    clock,
    disk: {
      folder: "",
      remove: (name) => actions.add(name),
      syncFolder: () => actions.add("sync"),
    },
    wake: () => replacer.update(losses),
    requestSnapshot: (index) => actions.add(index),
    rewriteLocation: () => actions.add("location"),
    warn: (text) => warnings.push(text),
  });
  const all = [
    { kind: "snapshot", name: "a", cause: "deleted", replacedAt: 7 },
    { kind: "gap", name: "b", obsolete: ["older"] },
    { kind: "location", name: "c" },
  ];
  for (let round = 0; round < 2; round++) {
    for (const count of [0, 1, 2, 3]) {
      losses = all.slice(0, count);
      replacer.update(losses);
      clock.advance(999);
      expect([...actions, ...warnings]).toEqual([]);
    }
    clock.advance(2);
    expect([...actions]).toEqual([7, "older", "sync", "location"]);
    actions.clear();
    losses = null;
    clock.advance(500);
    expect(replacer.state).toBe("replacing");
    losses = [];
    clock.advance(500);
    expect(warnings.splice(0)).toEqual([
      expect.stringMatching(/needs a .* was deleted/),
      expect.stringContaining("can start"),
    ]);
  }
});
