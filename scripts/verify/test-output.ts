/** Reads the output of `bun test`, to count its files and tests and to pass on only what matters. */

export type Counts = { pass: number; fail: number; skip: number };

/** GitHub's runners get the name of each file as the title of a group. */
const fileHeading = /^(?:::group::)?(\S+\.test\.ts):$/;
const countLine = /^ *(\d+) (pass|fail|skip)$/;
const skipNotice = /^skipped: some tests need (.*)/;
const routineLine =
  /^(\((pass|skip)\) |bun test v|::endgroup::|Ran \d+ tests? |\d+ tests? skipped:| *\d+ filtered out$| *\d+ .*expect\(\) calls$)/;

export class TestOutput {
  readonly files = new Set<string>();
  readonly counts: Counts = { pass: 0, fail: 0, skip: 0 };
  /** The prerequisites for whose lack tests were skipped. */
  readonly missing = new Set<string>();
  /** The current file's heading, until the file has printed something. */
  #heading: string | null = null;

  /** Returns the text to show for a line of output, or null if there is nothing to show. */
  read(line: string): string | null {
    const [, file] = fileHeading.exec(line) ?? [];
    const [, count, outcome] = countLine.exec(line) ?? [];
    const [, requirement] = skipNotice.exec(line) ?? [];
    if (file !== undefined) {
      this.files.add(file);
      this.#heading = `\n${file}:\n`;
    } else if (outcome !== undefined) {
      this.counts[outcome as keyof Counts] = Number(count);
    } else if (requirement !== undefined) {
      this.missing.add(requirement);
    } else if (line !== "" && !routineLine.test(line)) {
      // Bun's final list of failures does not belong to the last file.
      const heading = /^\d+ tests? failed:$/.test(line) ? "\n" : (this.#heading ?? "");
      this.#heading = null;
      return heading + line;
    }
    return null;
  }
}

export const formatCounts = ({ pass, fail, skip }: Counts): string =>
  `${pass} passed, ${fail} failed, ${skip} skipped`;
