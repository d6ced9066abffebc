/** Runs a program from the manual until the current test ends. */
import { onTestFinished } from "bun:test";
import { eventually } from "./real-cluster.ts";

export function startExample(words: string[], cwd: string, variables: Record<string, string>) {
  const env = { PATH: process.env["PATH"], ...variables };
  const child = Bun.spawn(words, { cwd, env, stderr: "pipe" });
  onTestFinished(() => child.kill("SIGKILL"));
  let output = "";
  const collect = async (stream: ReadableStream<Uint8Array>) => {
    for await (const chunk of stream) output += Buffer.from(chunk);
  };
  for (const stream of [child.stdout, child.stderr]) void collect(stream);
  const prints = (text: string) =>
    eventually(`the program prints: ${text}`, () => output.includes(text) || null);
  return { child, prints };
}
