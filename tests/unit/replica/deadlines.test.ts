/**
 * A replica must ask for its next turn at the earliest deadline of Raft and its components. Other
 * tests would rarely notice a missing deadline, because the next heartbeat also causes a turn.
 *
 * The components' deadlines are found by name, so a new component is covered without a change here.
 */
import { afterEach, expect, mock, spyOn, test } from "bun:test";
import { must } from "../../../src/base/assert.ts";
import { addMs, type Millis, noDeadline } from "../../../src/base/ids.ts";
import type { StateMachine } from "../../../src/machine/state-machine.ts";
import { ReplicaComponents } from "../../../src/replica/components.ts";
import { LoneReplica } from "../../support/harness/lone-replica.ts";

type Components = ReplicaComponents<StateMachine>;
type Deadline = { readonly owner: Record<string, () => Millis>; readonly method: string };

afterEach(() => mock.restore());

/** Returns the deadline methods of the components, with names such as "persister.nextDeadline". */
function deadlinesOf(components: Components): ReadonlyMap<string, Deadline> {
  const deadlines = new Map<string, Deadline>();
  for (const [name, field] of Object.entries(components))
    for (const owner of [field ?? []].flat()) {
      const methods = [owner, Object.getPrototypeOf(owner)].flatMap(Object.getOwnPropertyNames);
      for (const method of methods.filter((one) => /deadline$/i.test(one)))
        if (typeof owner[method] === "function")
          deadlines.set(`${name}.${method}`, { owner, method });
    }
  return deadlines;
}

/** Starts a leader whose components have no deadline. */
function startLeader() {
  // The replica keeps its components private, but their constructor calls this method.
  const constructed = spyOn(ReplicaComponents.prototype, "applyConfiguration");
  const lone = new LoneReplica();
  const components = constructed.mock.contexts[0] as Components;
  lone.winElection();
  for (const { owner, method } of deadlinesOf(components).values())
    spyOn(owner, method).mockReturnValue(noDeadline);
  const { now } = components;
  const wakeAt = (): Millis => lone.replica.handle(now, [{ kind: "tick" }]).wakeAt;
  expect(wakeAt()).toBeGreaterThan(now + 1);
  return { components, now, wakeAt };
}

test("a replica wakes up at the deadline of every component", () => {
  const { components, now, wakeAt } = startLeader();
  const deadlines = deadlinesOf(components);
  expect([...deadlines.keys()]).toContain("persister.nextDeadline");
  const forgotten: string[] = [];
  for (const [name, { owner, method }] of deadlines) {
    const deadline = spyOn(owner, method).mockReturnValue(addMs(now, 1));
    if (wakeAt() !== now + 1) forgotten.push(name);
    deadline.mockReturnValue(noDeadline);
  }
  expect(forgotten).toEqual([]);
});

test("a leader wakes up for its next heartbeat", () => {
  const { components, now, wakeAt } = startLeader();
  expect(wakeAt()).toBe(addMs(now, components.settings.timing.heartbeatMs));
});

test("a replica that has withdrawn from Raft still wakes up once per heartbeat interval", () => {
  const { components, now, wakeAt } = startLeader();
  components.lifeCycle.withdraw("disk-full");
  expect(wakeAt()).toBe(addMs(now, components.settings.timing.heartbeatMs));
});

test("a replica wakes up soon while its state machine can free more memory", () => {
  const { components, now, wakeAt } = startLeader();
  const pacing = must(components.applier.machine.pacing, "the store paces its work");
  spyOn(pacing, "canReclaim").mockReturnValue(true);
  expect(wakeAt()).toBe(addMs(now, 1));
});

test("a leader runs another turn at once if a precondition of its requests can be proposed", () => {
  const { components, now, wakeAt } = startLeader();
  const fact = { needsTurn: true, beginTurn: () => undefined, prepareRequests: () => false };
  Object.assign(components, { preconditions: [fact] });
  expect(wakeAt()).toBe(now);
});
