/**
 * A simulated world whose servers run the key-value store. An oracle checks every response that the
 * clients receive.
 */

import { Oracle } from "./checkers/oracle.ts";
import { RealTimeChecker } from "./checkers/real-time.ts";
import { StoreChecker } from "./checkers/store-checker.ts";
import type { StoreModel } from "./checkers/store-model.ts";
import type { SimulationPlan } from "./plan.ts";
import { maxClockSlowdown } from "./plan.ts";
import { World } from "./world.ts";

export class StoreWorld extends World<StoreChecker> {
  readonly storeModel: StoreModel;
  readonly oracle: Oracle;

  constructor(plan: SimulationPlan) {
    super(plan, { createModel: (coverage) => new StoreChecker(plan, coverage) });
    const { safety, coverage } = this;
    const model = this.model.reference;
    this.storeModel = model;
    const realTime = new RealTimeChecker(this);
    this.model.onCommand = (entry, command) =>
      realTime.onCommitted(entry, command, this.model.reference.level);
    this.oracle = new Oracle({
      safety,
      model,
      maxClockSlowdown: maxClockSlowdown(plan),
      coverage,
    });
  }
}
