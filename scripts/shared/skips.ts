/**
 * Collects the reasons why tests are skipped, so that the gate fails if it checks less than it
 * should. The tests append each reason to the file that `TEST_SKIPS_FILE` names.
 */
import { appendFileSync } from "node:fs";

/**
 * The prerequisites that `.ci/run` does not provide. A skip for any other reason fails the gate, so
 * a new prerequisite must either be installed there or be added here.
 */
const optionalRequirements: readonly RegExp[] = [
  // Programs that take long to install, or that only one test needs.
  /^etcd, which /,
  /^Go and the module /,
  /^TLC \(/,
  /^Node\.js 24$/,
  /^`(weed|aws|zsh|fish)` /,
  // Other projects' test data, which is not part of this repository.
  / of github\.com\//,
  // Properties of the machine.
  /^network namespaces |^the permission for `unshare/,
  /^root\b/,
  /^a kernel with /,
  /^IPv6 on loopback$/,
  /^a file system with /,
];

export function recordSkip(requirement: string): void {
  const file = process.env["TEST_SKIPS_FILE"];
  if (file !== undefined) appendFileSync(file, `${requirement.replaceAll(/\s+/g, " ")}\n`);
}

export type Skips = { readonly optional: readonly string[]; readonly required: readonly string[] };

/** Parses the file of skipped prerequisites, and separates those that the gate must provide. */
export function classifySkips(text: string): Skips {
  const all = [...new Set(text.split("\n"))].filter((line) => line !== "").sort();
  const isOptional = (line: string): boolean => optionalRequirements.some((one) => one.test(line));
  return { optional: all.filter(isOptional), required: all.filter((line) => !isOptional(line)) };
}
