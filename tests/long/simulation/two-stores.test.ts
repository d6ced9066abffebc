/** Runs the scenario with several stores (I33), and shows that it finds the faults of earlier releases. */
import { expect, spyOn, test } from "bun:test";
import { StoreTracker } from "../../../src/client/stores/known-store.ts";
import { SplitCheck } from "../../../src/client/stores/split-check.ts";
import { StoreChanges } from "../../../src/client/stores/store-changes.ts";
import * as identity from "../../../src/operations/identity.ts";
import { StatusReporter } from "../../../src/replica/status-reporter.ts";
import { checkStores } from "../../support/simulator/stores/scenario.ts";

function ignoreOtherClusters() {
  const { onStatus } = SplitCheck.prototype;
  return [
    spyOn(SplitCheck.prototype, "onStatus").mockImplementation(function (node, ...rest) {
      if (node.otherCluster === null) onStatus.call(this, node, ...rest);
    }),
  ];
}

function neverTrustAgain() {
  const { replace } = StoreTracker.prototype;
  return [
    spyOn(StoreTracker.prototype, "replace").mockImplementation(function (by) {
      // The tracker then records the wrong ID as trusted.
      if (this.current !== null) this.current.id = -this.current.id;
      replace.call(this, by);
    }),
  ];
}

const forgetOperators = () => [spyOn(identity, "isAutomaticRestore").mockReturnValue(true)];

function forgetRecoveries() {
  const { describe } = StatusReporter.prototype;
  return [
    spyOn(StatusReporter.prototype, "describe").mockImplementation(function (...args) {
      return describe.apply(this, args).replace("(origin recovered", "(origin restored");
    }),
  ];
}

/** Returns a fault that changes a client's choice before the client acts on it. */
const alterChoice = (changesOf) => () => {
  const { onChecked } = StoreChanges.prototype;
  return [
    spyOn(StoreChanges.prototype, "onChecked").mockImplementation(function (choice, nodes) {
      onChecked.call(this, { ...choice, ...changesOf(choice) }, nodes);
    }),
  ];
};

const forgetRivals = alterChoice(() => ({ rivals: [] }));
const stayUnlessCertain = alterChoice(
  ({ conflict }) => conflict?.real === null && { action: null },
);

test.each([
  [
    "new clients choose by chance after a restore",
    stayUnlessCertain,
    /instead of|another new client/,
  ],
  ["a stall sends clients to a trial restore", forgetRivals, /left the original for a trial/],
  ["a timeout sends clients to the predecessor", forgetRivals, /went back to the predecessor/],
  ["clients ignore nodes of another cluster", ignoreOtherClusters, /used store \d instead of/],
  ["a client never trusts a store again", neverTrustAgain, /cannot take a lock/],
  ["a recovered node looks like a restored one", forgetRecoveries, /used store \d instead of/],
  ["an operator's restore looks like an automatic one", forgetOperators, /rejected, .* restored/],
])("the scenario notices if %s", (_, plant, violation) => {
  const spies = plant();
  let found = null;
  try {
    for (let seed = 1; seed <= 100 && found === null; seed++) {
      try {
        checkStores(seed);
      } catch ({ message }) {
        if (violation.test(message.split("\n")[0])) found = seed;
      }
    }
  } finally {
    for (const spy of spies) spy.mockRestore();
  }
  expect(found).not.toBeNull();
  checkStores(found);
});

test("a third store with the predecessor's cluster ID does not lead a client back there", () => {
  expect(() => checkStores(158000389)).not.toThrow();
});
