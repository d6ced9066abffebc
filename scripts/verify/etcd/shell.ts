/** Runs `etcdctl` command lines against one server, and returns their normalized output. */
import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { killIfRunning } from "../../shared/leftovers.ts";
import type { CommandLine } from "./command-list.ts";
import { OutputNormalizer } from "./normalize.ts";

/**
 * Time limit for a command. It only applies if the server never responds, because a command is
 * stopped as soon as it prints the expected text.
 */
const runMsMax = 20_000;

/**
 * Longer timeouts for `etcdctl`, whose defaults are too short for a busy machine. The dial timeout
 * (2 s by default) also limits the password check.
 */
const timeoutFlags = "--dial-timeout=15s --command-timeout=15s";

export type OutputFormat = "simple" | "json";

type Answer = { readonly header: { readonly revision: string }; readonly leader: string };

export class EtcdctlShell {
  readonly #address: string;
  readonly #folder: string;
  readonly #normalizer: OutputNormalizer;
  readonly #variables: Record<string, string>;

  constructor(options: {
    readonly address: string;
    /** The folder that contains `etcdctl`. */
    readonly programs: string;
    /** The working directory for the commands. */
    readonly folder: string;
    readonly format: OutputFormat;
  }) {
    const { address, programs, folder, format } = options;
    mkdirSync(folder, { recursive: true });
    // A command can override these flags with its own, which come later on the command line.
    const flags = `--endpoints="$ENDPOINTS" --write-out=${format} ${timeoutFlags}`;
    const define = (name: string, command: string): void =>
      writeFileSync(join(folder, name), `#!/bin/sh\nexec ${command}\n`, { mode: 0o755 });
    define("etcdctl", `${join(programs, "etcdctl")} ${flags} "$@"`);
    const url = '"http://$ENDPOINTS/v3/$1"';
    define("post", `curl --silent --write-out '\\n%{http_code}' --data "$2" ${url}`);
    this.#address = address;
    this.#folder = folder;
    this.#normalizer = new OutputNormalizer(address);
    this.#variables = {
      PATH: `${folder}:${process.env["PATH"]}`,
      ENDPOINTS: address,
    };
  }

  async run({ line, until, signal }: CommandLine): Promise<string> {
    if (line.includes("REV"))
      this.#variables["REV"] = (await this.#ask("kv/range", { key: "AA==" })).header.revision;
    if (line.includes("MEMBER")) {
      const { leader } = await this.#ask("maintenance/status", {});
      this.#variables["MEMBER"] = BigInt(leader).toString(16);
    }
    const child = Bun.spawn(["sh", "-c", `exec 2>&1; ${line}`], {
      ...{ cwd: this.#folder, env: this.#variables, stdin: "ignore", stdout: "pipe" },
      // Put the shell and its background processes in their own process group.
      detached: true,
    });
    const end = (): boolean => process.kill(-child.pid, signal ?? "SIGTERM");
    let isLate = false;
    const timer = setTimeout(() => {
      isLate = true;
      end();
    }, runMsMax);
    let output = "";
    const decoder = new TextDecoder();
    for await (const chunk of child.stdout) {
      const before = output;
      output += decoder.decode(chunk, { stream: true });
      const isExpected = (text: string): boolean =>
        until !== undefined && this.#normalizer.normalize(text).includes(until);
      if (!isExpected(before) && isExpected(output)) end();
    }
    clearTimeout(timer);
    const exit = await child.exited;
    // A process may still be running even though it has closed its output.
    killIfRunning(-child.pid);
    this.#rememberLease(output);
    const normalized = this.#normalizer.normalize(output);
    if (isLate) return `${normalized}\n(no end after ${runMsMax} ms)`;
    return until === undefined && exit !== 0 ? `${normalized}\n(exit code ${exit})` : normalized;
  }

  #rememberLease(output: string): void {
    const hex = /lease (\w+) granted/.exec(output)?.[1];
    const decimal = /"ID":(\d+),"TTL":\d+,"Error":""/.exec(output)?.[1];
    const id = hex ?? (decimal === undefined ? undefined : BigInt(decimal).toString(16));
    if (id === undefined) return;
    const count = Object.keys(this.#variables).filter((name) => name.startsWith("LEASE")).length;
    this.#variables[`LEASE${count + 1}`] = id;
  }

  async #ask(path: string, body: object): Promise<Answer> {
    const response = await fetch(`http://${this.#address}/v3/${path}`, {
      method: "POST",
      body: JSON.stringify(body),
    });
    return (await response.json()) as Answer;
  }
}
