/**
 * Preloaded during coverage measurement. Prints the probes set and the CPU time used by each test,
 * and by the code between tests.
 */
import { afterEach, beforeEach } from "bun:test";
import { writeSync } from "node:fs";

const probes = Bun.mmap(process.env.MUTANTS_PROBES!);
let cpuMsBefore = 0;

function report(part: "setup" | "test"): void {
  const { user, system } = process.cpuUsage();
  const cpuMs = (user + system) / 1000;
  const bits = Buffer.alloc(Math.ceil(probes.length / 8));
  for (let at = probes.indexOf(1); at >= 0; at = probes.indexOf(1, at + 1)) {
    bits[at >> 3]! |= 1 << (at & 7);
  }
  probes.fill(0);
  writeSync(2, `\n(probes) ${part} ${Math.ceil(cpuMs - cpuMsBefore)} ${bits.toString("base64")}\n`);
  cpuMsBefore = cpuMs;
}

beforeEach(() => report("setup"));
afterEach(() => report("test"));
