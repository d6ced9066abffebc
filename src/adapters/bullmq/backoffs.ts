/** Combines the backoffs of the moved jobs into one `backoffFor` function that the user can paste. */

/** Limits the function if every job has a different name or backoff. */
const limits = { names: 100, formulasPerName: 10 } as const;

export class Backoffs {
  /** For each job name, the number of jobs with each formula. The name "" stands for no name. */
  readonly #counts = new Map<string, Map<string, number>>();
  #firstFormula: string | undefined;
  #isUniform = true;
  #hasMoreNames = false;
  readonly #fallback: string | undefined;

  /** `fallback` is the formula for the job names that are never added. */
  constructor(fallback?: string) {
    this.#fallback = fallback;
    this.#firstFormula = fallback;
  }

  /** `formula` is a JavaScript expression for the delay, in terms of `job` and `error`. */
  add(formula: string, name: string): void {
    this.#firstFormula ??= formula;
    if (formula !== this.#firstFormula) this.#isUniform = false;
    if (!this.#counts.has(name) && this.#counts.size >= limits.names) {
      this.#hasMoreNames = true;
      return;
    }
    const counts = this.#counts.get(name) ?? new Map<string, number>();
    this.#counts.set(name, counts);
    if (counts.has(formula) || counts.size < limits.formulasPerName)
      counts.set(formula, (counts.get(formula) ?? 0) + 1);
  }

  /** Returns the option for `work` and a note that explains it, or null if no job can be retried. */
  describe(): Readonly<Record<"option" | "note", string>> | null {
    if (this.#firstFormula === undefined) return null;
    const namesByFormula = new Map<string, string[]>();
    const mixed: string[] = [];
    for (const [name, counts] of this.#counts) {
      const [commonest] = [...counts].reduce((most, one) => (one[1] > most[1] ? one : most));
      const literal = name === "" ? "undefined" : JSON.stringify(name);
      namesByFormula.set(commonest, [...(namesByFormula.get(commonest) ?? []), literal]);
      if (counts.size > 1) mixed.push(literal);
    }
    const fallback = this.#fallback ?? "undefined";
    const isCustom = [...namesByFormula.keys(), fallback].some((one) =>
      one.startsWith("backoffStrategy"),
    );
    const parameters = isCustom ? "job, error" : "job";
    const body = this.#isUniform ? this.#firstFormula : formatSwitch(namesByFormula, fallback);
    const option = `backoffFor: (${parameters}) => ${body}`;
    const sentences = [
      `\`backoff\` is not stored with a job. For the same delays, pass \`${option}\` to \`work\`.`,
      isCustom && "`backoffStrategy` is the function from the `settings` of your BullMQ worker.",
      mixed.length > 0 &&
        `These names had several backoffs, and get their most common one: ${mixed.join(", ")}.`,
      this.#hasMoreNames &&
        !this.#isUniform &&
        `Only the first ${limits.names} job names are listed.`,
    ];
    return { option, note: sentences.filter((sentence) => sentence !== false).join(" ") };
  }
}

function formatSwitch(
  namesByFormula: ReadonlyMap<string, readonly string[]>,
  fallback: string,
): string {
  const cases = [...namesByFormula].map(
    ([formula, names]) => `${names.map((name) => `case ${name}:`).join(" ")} return ${formula};`,
  );
  return `{ switch (job.name) { ${cases.join(" ")} default: return ${fallback}; } }`;
}
