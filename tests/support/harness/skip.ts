/**
 * Conditions for `test.skipIf` and `describe.skipIf`. They print why tests are skipped, and `npm test`
 * lists these reasons in its summary.
 */
import { test } from "bun:test";
import { isEtcdBuilt } from "../../../scripts/shared/go-programs.ts";
import { hasRelease, type ReleaseName } from "../../../scripts/shared/releases.ts";
import { recordSkip } from "../../../scripts/shared/skips.ts";

/**
 * Returns true and prints a skip notice if `isPresent` is false. `requirement` completes the
 * sentence "some tests need …".
 */
export function lacks(requirement: string, isPresent: boolean): boolean {
  if (isPresent) return false;
  process.stderr.write(`skipped: some tests need ${requirement}\n`);
  recordSkip(requirement);
  return true;
}

export const lacksProgram = (name: string): boolean =>
  lacks(`\`${name}\` on the PATH`, Bun.which(name) !== null);

export const lacksRelease = (name: ReleaseName): boolean =>
  lacks(`commit ${name} in the git history`, hasRelease(name));

export const lacksLinux = (): boolean => lacks("Linux", process.platform === "linux");

export const lacksPosix = (): boolean =>
  lacks("the signals, shell, sockets or files of POSIX", process.platform !== "win32");

/** Defines a test that is skipped on Windows. */
export function posixTest(name: string, body: Parameters<typeof test>[1]): void {
  test.skipIf(lacksPosix())(name, body);
}

export const lacksEtcd = (): boolean =>
  lacks("etcd, which `bun run verify etcd-commands` builds", isEtcdBuilt());
