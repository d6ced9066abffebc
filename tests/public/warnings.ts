/**
 * Collects the process's warnings while a setup is running, so that a test fails if it causes one
 * that it does not expect. A warning does not say which test has caused it. Tests that share a setup
 * therefore share their expectations, and the next one to end reports an unexpected warning.
 */
type Warning = Error & { readonly code?: string };

export class Warnings {
  readonly #expected = new Set<string | undefined>();
  readonly #unexpected: string[] = [];
  readonly #codes: (string | undefined)[] = [];

  constructor() {
    process.on("warning", this.#onWarning);
  }

  /** Allows warnings with these codes from now on. */
  expect(...codes: readonly string[]): void {
    for (const code of codes) this.#expected.add(code);
  }

  /** Returns how many warnings with this code have been emitted. */
  async count(code: string): Promise<number> {
    await delivery();
    return this.#codes.filter((emitted) => emitted === code).length;
  }

  /** Throws if an unexpected warning has been emitted since the last check. */
  async check(): Promise<void> {
    await delivery();
    const texts = this.#unexpected.splice(0);
    if (texts.length > 0) throw new Error(`unexpected warnings:\n${texts.join("\n")}`);
  }

  async stop(): Promise<void> {
    await delivery();
    process.off("warning", this.#onWarning);
  }

  readonly #onWarning = ({ code, name, message }: Warning): void => {
    this.#codes.push(code);
    if (!this.#expected.has(code)) this.#unexpected.push(`${code ?? name}: ${message}`);
  };
}

/** The runtime delivers warnings asynchronously. */
const delivery = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));
