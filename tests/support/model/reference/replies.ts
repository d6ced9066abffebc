/** Matchers for expected replies, and the errors that end a run. */

export type Check = "results" | "order" | "progress" | "leftovers";

export class Broken extends Error {
  readonly check: Check;

  constructor(check: Check, problem: string) {
    super(problem);
    this.check = check;
  }
}

export function demand(isTrue: boolean, check: Check, problem: string): asserts isTrue {
  if (!isTrue) throw new Broken(check, problem);
}

/**
 * Thrown when the manual allows two outcomes that the program cannot distinguish. The run ends
 * without a verdict.
 */
export class Undecided extends Error {}

/** A matcher that accepts a range of values in an expected reply. */
export class Any {
  readonly text: string;
  readonly allows: (actual: never) => boolean;

  constructor(text: string, allows: (actual: never) => boolean = () => true) {
    this.text = text;
    this.allows = allows;
  }

  toJSON(): string {
    return `<${this.text}>`;
  }
}

export const anything = new Any("anything");

export const between = (least: number, most: number): Any =>
  new Any(`${least} to ${most}`, (actual: number) => actual >= least && actual <= most);

export const oneOf = (...choices: unknown[]): Any =>
  new Any(choices.map(show).join(" or "), (actual) => choices.some((one) => matches(one, actual)));

export const error = (code: string): { error: string } => ({ error: code });

/**
 * Returns whether `actual` matches `expected`. Fields that are missing from `expected` are ignored.
 */
export function matches(expected: unknown, actual: unknown): boolean {
  if (expected instanceof Any) return expected.allows(actual as never);
  if (typeof expected !== "object" || expected === null) return expected === actual;
  if (typeof actual !== "object" || actual === null) return false;
  if (Array.isArray(expected) && expected.length !== (actual as unknown[]).length) return false;
  return Object.entries(expected).every(([name, field]) =>
    matches(field, Reflect.get(actual, name)),
  );
}

export const show = (value: unknown): string => `${JSON.stringify(value)}`.slice(0, 600);

export function demandReply(expected: unknown, actual: unknown): void {
  if (matches(expected, actual)) return;
  throw new Broken("results", `the reply is ${show(actual)}, not ${show(expected)}`);
}
