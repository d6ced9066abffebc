/**
 * Generates a random program from a seed. It first picks a subset of the features, then generates
 * steps that use only those features (swarm testing).
 */
import { type Random, seededRandom } from "../../../../src/base/random.ts";
import { pick } from "../../../../src/simulator/distributions.ts";
import { bernoulli } from "../../simulator/chance.ts";
import {
  type Add,
  type Call,
  doneKey,
  type JobData,
  type JobRules,
  type Put,
  type Read,
  type Repeat,
  type Transact,
  type When,
  type Write,
} from "../reference/calls.ts";
import { type Feature, features, ownFeatures } from "./features.ts";
import type { Program, Setup, Step } from "./program.ts";

const hourMs = 3_600_000;
const yearMs = 365 * 24 * hourMs;
const keys = ["k/a", "k/b", "k/c", "other"];
const ids = ["a", "b", "c"];
/**
 * The durations that steps use. There are only a few, so that the steps of a program are likely to
 * interact.
 */
const durationsMs = [2000, 2000, 5000, 20_000, hourMs / 2, 2 * hourMs];

/** Enough for one job, for a few jobs, and for one job with a large result. */
const groupLimitsBytes = [690, 1600, 22_000];

const ofGroups: readonly Feature[] = [
  "groups",
  "runningPerGroup",
  "selectors",
  "paused group",
  "waitingPerGroup",
  "bytesPerGroup",
  "timed pause",
];

/** Generates the program for a seed. It uses only features from `allowed`. */
export function drawProgram(seed: number, allowed: readonly Feature[] = ownFeatures): Program {
  const random = seededRandom(seed + 2 ** 46);
  const share = pick(random, [0.15, 0.3, 0.45, 0.7]);
  const drawn = features.filter(() => bernoulli(random, share));
  const subset = new Set(drawn.filter((feature) => allowed.includes(feature)));
  return new Draw(random, subset).program(seed);
}

class Draw {
  readonly #random: Random;
  readonly #subset: ReadonlySet<Feature>;
  #lastNumber = 0;
  #burstsLeft = 1;

  constructor(random: Random, subset: ReadonlySet<Feature>) {
    this.#random = random;
    this.#subset = subset;
  }

  program(seed: number): Program {
    const has = (feature: Feature): boolean => this.#subset.has(feature);
    const setup: Setup = {
      seed,
      nodes: has("failover") || has("downtime") || has("one wrong clock") ? this.#pick(1, 1, 3) : 1,
      syncMs: this.#pick(0, 1, 4),
      ...(has("quota") && { quotaBytes: 150_000 }),
      ...(has("limit of work") && { limit: this.#pick(...this.#rates()) }),
    };
    const choices = Object.entries(this.#choices())
      .filter(([feature]) => feature === "always" || has(feature as Feature))
      .flatMap(([, draws]) => draws);
    // Each seed gives some kinds of step a higher weight.
    const weighted = choices.flatMap((draw) => Array<() => Step>(this.#pick(1, 1, 3)).fill(draw));
    const length = 8 + this.#random.below(22);
    const steps = Array.from({ length }, () => this.#withPrelude(this.#pick(...weighted)())).flat();
    // Without these early steps, many programs would end before they start a worker or take a
    // backup.
    if (has("restore")) steps.splice(this.#random.below(length >> 1), 0, { kind: "backup" });
    if (this.#pick(true, true, false)) steps.splice(this.#random.below(4), 0, this.#work());
    return { setup, steps };
  }

  /**
   * Returns the step, preceded by a put or an add if it is a time-related fault, so that the fault
   * has a deadline to affect.
   */
  #withPrelude(step: Step): Step[] {
    if (!["downtime", "skip", "wrongClocks"].includes(step.kind)) return [step];
    const puts = () => (this.#subset.has("TTL") ? [this.#put(), this.#put()] : []);
    return [...this.#pick<(() => Step[])[]>(puts, puts, () => [this.#add()])(), step];
  }

  #choices(): Partial<Record<Feature | "always", (() => Step)[]>> {
    const id = () => this.#pick(...ids);
    const group = () => this.#pick("g", "h/1");
    const key = () => this.#pick(...keys);
    const nth = () => this.#random.below(6);
    const someFailed = () => this.#pick({}, { id: id() });
    const add = () => this.#add();
    const work = () => this.#work();
    const finish = (): Step => ({ kind: "finish", nth: nth() });
    const wait = (): Step => ({ kind: "wait", ms: this.#pick(1000, 3000, 6000) });
    const setLimits = () => this.#setLimits();
    const repeat = () => this.#repeat();
    const backup = (): Step => ({ kind: "backup" });
    return {
      always: [add, add, add, work, work, finish, finish, wait],
      put: [() => this.#put(), () => this.#put(), () => this.#read()],
      TTL: [() => this.#put(), () => ({ kind: "ttl", key: key() })],
      increment: [() => this.#increment()],
      delete: [() => ({ kind: "delete", key: key() })],
      ranges: [() => ({ kind: this.#pick("count", "deleteRange", "list"), prefix: "k/" })],
      mirror: [() => ({ kind: "readMirror", prefix: "k/" })],
      txn: [() => ({ kind: "txn", ifExists: key(), do: this.#write(), else: this.#write() })],
      transact: [() => this.#transact(), () => this.#transact()],
      conflicts: [() => ({ kind: "race", key: key(), count: this.#pick(2, 4) })],
      rateLimit: [() => this.#rateCall("rateLimit"), () => this.#rateCall("rateLimit")],
      refund: [() => this.#rateCall("refund"), () => ({ kind: "resetRate", name: "x" })],
      "many jobs": [() => this.#addMany()],
      quota: [() => this.#addMany()],
      "writes of jobs": [() => ({ kind: "get", key: doneKey })],
      cancel: [() => ({ kind: "cancel", id: id() })],
      reschedule: [() => ({ kind: "reschedule", id: id(), delay: this.#when(0) })],
      retry: [() => ({ kind: this.#pick("retry", "retry", "discard"), ...someFailed() })],
      pause: [() => ({ kind: "pause" }), () => ({ kind: "resume" })],
      "looks at jobs": [
        () => ({ kind: "getJob", id: id() }),
        () => this.#pick<Step[]>({ kind: "summary" }, { kind: "counts" }),
        () => ({
          kind: "listJobs",
          state: this.#pick("waiting", "waiting", "delayed", "running", "failed", "completed"),
        }),
      ],
      result: [() => ({ kind: "result", id: id() })],
      schedule: [
        repeat,
        repeat,
        () => this.#pick<Step[]>({ kind: "schedules" }, { kind: "removeSchedule", name: "s" }),
        () => ({ kind: "wait", ms: this.#pick(6000, 12_000, 12_000, 70_000) }),
      ],
      overlap: [repeat],
      running: [setLimits, () => ({ kind: "limits" })],
      runningPerGroup: [setLimits],
      "rate of a queue": [setLimits],
      stop: [() => ({ kind: "stop", nth: nth() })],
      "killed worker": [() => ({ kind: "killWorker", nth: nth() })],
      "paused worker": [
        () => ({ kind: "pauseWorker", nth: nth() }),
        () => ({ kind: "resumeWorkers" }),
      ],
      skip: [() => ({ kind: "skip", ms: this.#pick(30_000, hourMs, 24 * hourMs) })],
      failover: [() => ({ kind: "failover", call: this.#anyCall(), afterMs: nth() })],
      downtime: [
        () => ({ kind: "downtime", call: this.#anyCall(), isLong: this.#pick(true, false) }),
      ],
      "late reply": [() => ({ kind: "lateReply", call: this.#anyCall() })],
      "reply after restart": [() => ({ kind: "replyAfterRestart", call: this.#oneRequest() })],
      "wrong clocks": [
        () => ({ kind: "wrongClocks", ms: this.#pick(yearMs, hourMs, -hourMs, -yearMs) }),
        () => ({ kind: "wrongClocks", ms: 0 }),
      ],
      "one wrong clock": [() => ({ kind: "oneWrongClock", ms: this.#pick(yearMs, -hourMs, 0) })],
      restore: [backup, () => ({ kind: "restore", isNew: this.#pick(true, false) })],
      "full store": [
        () => ({ kind: "fillStore", ...(this.#lastNumber % 2 === 0 && { isCrowded: true }) }),
        () => ({ kind: "freeStore" }),
      ],
      "many rate names": [() => ({ kind: "manyRateNames" })],
      selectors: [
        () => this.#selected(),
        () => this.#selected(),
        () => this.#pick<Step[]>({ kind: "groups" }, { kind: "countGroup", group: group() }),
        () => ({
          kind: "listJobs",
          state: this.#pick("waiting", "delayed", "running", "failed"),
          group: group(),
        }),
      ],
      "paused group": [
        () => ({ kind: "pauseGroup", group: group() }),
        () => ({ kind: "resumeGroup", group: group() }),
      ],
      waitingPerGroup: [setLimits],
      bytesPerGroup: [setLimits, setLimits, () => ({ kind: "groups" })],
      "timed pause": [
        () => ({ kind: "pauseGroup", group: group(), forMs: this.#pick(...durationsMs) }),
        () => ({ kind: "pauseGroup", group: group(), forMs: 2000 }),
        () => ({ kind: "pause", forMs: this.#pick(...durationsMs) }),
        () => this.#pick<Step[]>({ kind: "groups" }, { kind: "summary" }),
      ],
      "removed queue": [() => ({ kind: "removeQueue" })],
    };
  }

  #pick<const T extends readonly unknown[]>(...choices: T): T[number] {
    return pick(this.#random, choices);
  }

  /**
   * Returns the result of `draw` half of the time if this seed uses the feature. Otherwise returns
   * an empty object.
   */
  #maybe<T extends object>(feature: Feature, draw: () => T): T | Record<never, never> {
    return this.#subset.has(feature) && this.#pick(true, false) ? draw() : {};
  }

  #when(...more: number[]): When {
    const ms = this.#pick(...durationsMs, ...more);
    return { ms, ...this.#maybe("moment", () => ({ isMoment: true })) };
  }

  #put(): Put {
    const put = { kind: "put", key: this.#pick(...keys), value: ++this.#lastNumber } as const;
    const size = this.#maybe("large values", () => ({ bytes: this.#pick(15_000, 60_000) }));
    if (this.#subset.has("TTL") && this.#pick(true, true, false))
      return { ...put, ...size, expiry: this.#when() };
    const only = this.#maybe("conditions", () => ({ only: this.#pick("ifAbsent", "keepLease") }));
    return { ...put, ...size, ...only };
  }

  /** Generates an increment. It uses separate keys, which never hold a padded value. */
  #increment(): Write {
    const ttl = this.#maybe("TTL", () => ({ ttlMs: this.#pick(...durationsMs) }));
    return { kind: "increment", key: this.#pick("k/n", "k/m"), ...ttl };
  }

  /** Generates a write that is valid inside a transaction. */
  #write(): Write {
    const { only: _, ...put } = this.#put();
    const key = this.#pick(...keys, "k/n");
    return this.#pick<Write[]>(put, put, this.#increment(), { kind: "delete", key });
  }

  #read(): Read {
    const get = { kind: "get", key: this.#pick(...keys, "k/n") } as const;
    return this.#pick<Read[]>(get, { kind: "list", prefix: "k/", ...this.#pick({}, { limit: 2 }) });
  }

  #reads(): Transact {
    return { kind: "transact", steps: [this.#read(), this.#read(), this.#read()] };
  }

  #transact(): Transact {
    const cancel = { kind: "cancel", id: this.#pick(...ids) } as const;
    const draws: (() => Transact["steps"][number])[] = [
      () => this.#read(),
      () => this.#write(),
      () => this.#add(),
      () => (this.#subset.has("cancel") ? cancel : this.#read()),
    ];
    const steps = Array.from({ length: 1 + this.#random.below(4) }, () => this.#pick(...draws)());
    const meanwhile = { kind: "put", key: this.#pick(...keys), value: ++this.#lastNumber } as const;
    if (this.#subset.has("conflicts") && this.#pick(true, false))
      return { kind: "transact", steps: [this.#read(), ...steps], meanwhile };
    return { kind: "transact", steps, ...this.#pick({}, {}, {}, { throws: true }) };
  }

  #rateCall(kind: "rateLimit" | "refund"): Call {
    const cost = this.#pick(kind === "refund" ? 1 : 0, 1, 1, 1, 2);
    const windowMs = this.#pick(5000, hourMs / 2);
    return { kind, name: this.#pick("x", "x", "y"), limit: this.#pick(2, 3, 3), windowMs, cost };
  }

  /** Generates a call whose reply does not depend on what the workers do concurrently. */
  #anyCall(): Call {
    const write = (): Call => ({ kind: "transact", steps: [this.#read(), this.#write()] });
    const reads = () => this.#reads();
    if (this.#subset.has("TTL") && this.#pick(true, false)) return reads();
    const draws = [() => this.#oneRequest(), () => this.#read()];
    return this.#pick(...draws, ...(this.#subset.has("transact") ? [write, reads] : []))();
  }

  #oneRequest(): Call {
    const add = (): Call => {
      const call = { ...this.#add(), id: `job${this.#lastNumber}` };
      const { group: _group, ...withoutGroup } = call;
      // The group is omitted, because whether it is full would depend on what the workers do during
      // the fault.
      const hasCap = this.#subset.has("waitingPerGroup") || this.#subset.has("bytesPerGroup");
      return hasCap ? withoutGroup : call;
    };
    const limited = this.#subset.has("rateLimit") ? [() => this.#rateCall("rateLimit")] : [];
    return this.#pick<(() => Call)[]>(
      () => this.#put(),
      () => this.#increment(),
      add,
      ...limited,
    )();
  }

  #data(): JobData {
    return {
      mark: ++this.#lastNumber,
      ...this.#maybe("failures", () => ({ throws: this.#pick(1, 1, 2, 9, "permanent") })),
      ...this.#maybe("snooze", () => ({ snoozeMs: this.#pick(0, 2000, 5000, hourMs / 2) })),
      ...this.#maybe("writes of jobs", () => ({ writes: true })),
      // Large results would fill the small store that the "many rate names" feature uses.
      ...(this.#subset.has("many rate names")
        ? {}
        : this.#maybe("large values", () => ({ resultBytes: 20_000 }))),
    };
  }

  #rules(): JobRules {
    return {
      ...this.#maybe("priority", () => ({ priority: this.#pick(-2, -1, 1, 2) })),
      ...this.#maybe("failures", () => ({ attempts: this.#pick(1, 3) })),
      ...this.#maybe("kept jobs", () => ({ keepIdMs: this.#pick(0, 0, 3000, hourMs / 2) })),
      ...this.#maybe("kept jobs", () => ({ keepFailedMs: this.#pick(3000, hourMs / 2) })),
    };
  }

  #group(): JobRules {
    const isGrouped = ofGroups.some((feature) => this.#subset.has(feature));
    return isGrouped ? this.#pick({}, { group: "g" }, { group: "g" }, { group: "h/1" }) : {};
  }

  #add(): Add {
    const data = {
      ...this.#data(),
      ...this.#maybe("successors", () => ({ next: this.#pick("same id", "new id") })),
    };
    const fresh = this.#pick({}, { id: `job${data.mark}` });
    const reused = { id: this.#pick(...ids) };
    return {
      kind: "add",
      data,
      ...(this.#subset.has("reused ids") ? reused : this.#pick(reused, fresh)),
      ...this.#maybe("delay", () => ({ delay: this.#when() })),
      ...this.#rules(),
      ...this.#group(),
    };
  }

  #selected(): Call {
    const group = this.#pick("g", "h/1");
    const state = this.#pick("waiting", "delayed", "running");
    const failed = this.#pick({ state: "failed" }, { group });
    const { verb, selector } = this.#pick(
      { verb: "cancel", selector: this.#pick({ state }, { group }, { state, group }) },
      { verb: "retry", selector: failed },
      { verb: "discard", selector: this.#pick(failed, { state: "completed" }) },
    );
    const age = { olderThanMs: this.#pick(1000, 1000, 4000, hourMs / 2) };
    return {
      kind: "selected",
      verb,
      selector: this.#pick(selector, selector, age, { ...selector, ...age }),
    };
  }

  #addMany(): Transact {
    const steps = [1, 2, 3].map(() => ({ ...this.#add(), id: `job${this.#lastNumber}` }));
    // A burst of jobs would take too long under a rate limit.
    const isSlow = this.#subset.has("limit of work") || this.#subset.has("rate of a queue");
    const isBurst = !isSlow && this.#subset.has("quota") && this.#burstsLeft-- > 0;
    const way = this.#lastNumber % 2 === 0 ? ({ isAddMany: true } as const) : {};
    return { kind: "transact", steps, times: isBurst ? 12 : 2, ...way };
  }

  #repeat(): Repeat {
    const overlap = this.#maybe("overlap", () => ({ overlap: this.#pick("skip", "wait") }));
    return {
      kind: "repeat",
      name: this.#pick("s", "s", "t"),
      data: this.#pick({ mark: 0 }, this.#data()),
      seconds: this.#pick(5, 10),
      ...this.#maybe("cron", () => ({ isCron: true })),
      ...this.#pick({}, this.#rules()),
      ...overlap,
      ...("overlap" in overlap && overlap.overlap === "skip" ? {} : this.#group()),
    };
  }

  #rates() {
    return [
      { jobs: 1, windowMs: 2000 },
      { jobs: 2, windowMs: 2000 },
      { jobs: 3, windowMs: 2000 },
    ];
  }

  #setLimits(): Step {
    const rate = () => ({ ...this.#pick(...this.#rates()), windowMs: this.#pick(2000, 3000) });
    const limits = {
      ...this.#maybe("running", () => ({ running: this.#pick(1, 2, 3) })),
      ...this.#maybe("runningPerGroup", () => ({ runningPerGroup: this.#pick(1, 1, 2) })),
      ...this.#maybe("rate of a queue", () => ({ rate: rate() })),
      ...this.#maybe("waitingPerGroup", () => ({ waitingPerGroup: this.#pick(1, 2, 4) })),
      ...this.#maybe("bytesPerGroup", () => ({ bytesPerGroup: this.#pick(...groupLimitsBytes) })),
    };
    return { kind: "setLimits", limits };
  }

  #work(): Step {
    const minusOne = (["constant", "passed"] as const)[(this.#lastNumber + 2) % 6];
    const step = {
      kind: "work",
      worker: this.#random.below(3),
      concurrency: this.#pick(1, 1, 2, 4),
      attempts: 2,
      backoffMs: this.#pick(1500, 4000),
      ...(minusOne !== undefined && { minusOne }),
      ...this.#maybe("quick handlers", () => ({ isQuick: true as const })),
      ...this.#maybe("released worker", () => ({ isReleased: true as const })),
    } as const;
    if (!this.#subset.has("keepCompletedCount")) return step;
    return { ...step, keepCompletedCount: this.#pick(0, 1, 1, 2) };
  }
}
