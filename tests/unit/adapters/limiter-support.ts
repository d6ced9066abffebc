/** Helpers for the tests of the rate limiting adapters. */
import { EventEmitter } from "node:events";
import { rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

/**
 * Passes a request through a middleware, and then answers it with `status`. A real server would let
 * simulated time pass while the test waits for its socket.
 */
export function serve(middleware, status = 200) {
  const headers: Record<string, string> = {};
  return new Promise<{ status: number; headers: Record<string, string> }>((resolve, reject) => {
    const response = Object.assign(new EventEmitter(), {
      statusCode: status,
      setHeader: (name, value) => (headers[name] = String(value)),
      status: (statusCode) => Object.assign(response, { statusCode }),
      send() {
        response.emit("finish");
        resolve({ status: response.statusCode, headers });
      },
    });
    middleware({}, response, (error) => (error ? reject(error) : response.send()));
  });
}

/** Loads a copy of the adapter for the package `name`, which imports `alias` instead. */
export async function loadWithPackage(name: string, alias: string) {
  const folder = join(import.meta.dir, "../../../src/adapters");
  const code = (await Bun.file(join(folder, `${name}.ts`)).text()).replaceAll(
    /from "([^"]+)";/g,
    (_, path) => `from ${JSON.stringify(Bun.resolveSync(path === name ? alias : path, folder))};`,
  );
  const file = join(tmpdir(), `rusty-boat-${alias}-${crypto.randomUUID()}.ts`);
  writeFileSync(file, code);
  return await import(file).finally(() => rmSync(file));
}
