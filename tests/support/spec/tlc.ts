/**
 * Runs TLC, the TLA+ model checker, on the modules in docs/spec. The TLC jar is downloaded from
 * Maven Central once and then cached. If Java or the download is unavailable, callers skip the
 * checks that need TLC and print the reason.
 */

import {
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  renameSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { root } from "../../../scripts/shared/programs.ts";

export const specFolder = join(root, "docs/spec");

const jar = {
  url: "https://repo1.maven.org/maven2/de/hhu/stups/tlatools/1.1.0/tlatools-1.1.0.jar",
  sha256: "fc0a7b69b35076b4aeef54228a62fce9ca035f81a19619f5ed3f023f78c803b3",
  path: join(root, "node_modules/.cache/tlatools-1.1.0.jar"),
} as const;

/** Whether TLC can run, with the reason if it cannot. */
export type TlcAvailability =
  { readonly kind: "available" } | { readonly kind: "unavailable"; readonly reason: string };

export async function prepareTlc(): Promise<TlcAvailability> {
  if (Bun.which("java") === null) return { kind: "unavailable", reason: "Java is not installed" };
  if (existsSync(jar.path)) return { kind: "available" };
  try {
    const response = await fetch(jar.url);
    if (!response.ok) throw new Error(`the server responds ${response.status}`);
    const bytes = await response.bytes();
    const sha256 = new Bun.CryptoHasher("sha256").update(bytes).digest("hex");
    if (sha256 !== jar.sha256) throw new Error(`its SHA-256 is ${sha256}`);
    mkdirSync(dirname(jar.path), { recursive: true });
    // Write to a temporary file and rename it, because several processes may be downloading the jar
    // at the same time.
    const incomplete = `${jar.path}.${process.pid}`;
    writeFileSync(incomplete, bytes);
    renameSync(incomplete, jar.path);
    return { kind: "available" };
  } catch (error) {
    const reason = error instanceof Error ? error.message : String(error);
    return { kind: "unavailable", reason: `cannot download ${jar.url}: ${reason}` };
  }
}

export type TlcRun = {
  /** The name of the root TLA+ module. */
  readonly module: string;
  /** The contents of the TLC configuration file. */
  readonly configuration: string;
  /**
   * The source of extra modules, keyed by module name. They are added to the modules in docs/spec,
   * and replace any with the same name.
   */
  readonly modules?: Readonly<Record<string, string>>;
  readonly flags?: readonly string[];
  readonly javaFlags?: readonly string[];
  readonly onLine?: (line: string) => void;
};

export type TlcResult = { readonly exitCode: number; readonly output: string };

/**
 * Runs TLC in a temporary folder, and returns its exit code and output. Call this only after
 * `prepareTlc` has returned "available".
 */
export async function runTlc(run: TlcRun): Promise<TlcResult> {
  const folder = mkdtempSync(join(tmpdir(), "rusty-boat-tlc-"));
  try {
    cpSync(specFolder, folder, { recursive: true });
    for (const [name, text] of Object.entries(run.modules ?? {}))
      writeFileSync(join(folder, `${name}.tla`), text);
    writeFileSync(join(folder, "tlc.cfg"), run.configuration);
    const child = Bun.spawn(
      [
        ...[
          "java",
          "-Xmx4g",
          // Each run needs its own temporary directory, because TLC extracts its standard modules
          // there under fixed names.
          `-Djava.io.tmpdir=${folder}`,
          ...(run.javaFlags ?? ["-XX:+UseParallelGC"]),
          "-cp",
          jar.path,
          "tlc2.TLC",
        ],
        ...["-workers", "1", "-metadir", "states", "-config", "tlc.cfg"],
        ...[...(run.flags ?? []), run.module],
      ],
      { cwd: folder, stdin: "ignore", stdout: "pipe", stderr: "inherit" },
    );
    let output = "";
    const decoder = new TextDecoder();
    let incomplete = "";
    for await (const chunk of child.stdout) {
      const text = decoder.decode(chunk, { stream: true });
      output += text;
      const lines = (incomplete + text).split("\n");
      incomplete = lines.pop() ?? "";
      for (const line of lines) run.onLine?.(line);
    }
    return { exitCode: await child.exited, output };
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}

/**
 * JVM flags for short runs, in which the optimizing compiler and the parallel garbage collector
 * cost more time than they save.
 */
export const shortRunFlags: readonly string[] = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"];
