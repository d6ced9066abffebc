/**
 * Loads a second copy of the source in which every class can list its private fields. The code is
 * otherwise unchanged, including its line numbers.
 *
 * A heap snapshot would also show these fields, but it omits numeric values and takes longer than a
 * simulation run.
 */
import { readFileSync } from "node:fs";
import { join } from "node:path";

const suffix = "?fields";
const methodName = "private fields";

/**
 * Matches a class. This and `fieldPattern` rely on the formatter, which puts the closing brace at
 * the start of a line and indents fields by one level.
 */
const classPattern = /^(?:export )?(?:abstract )?class [\s\S]*?^(?=\})/gm;
const fieldPattern = /^ {2}(?:readonly )?(#\w+)(?:[:;?!]| =)/gm;

const withFieldLists = (source: string): string =>
  source.replaceAll(/(\bfrom "\.[^"]+\.ts)"/g, `$1${suffix}"`).replaceAll(classPattern, (body) => {
    const fields = Array.from(body.matchAll(fieldPattern), ([, name]) => `"${name}": this.${name}`);
    return `${body}["${methodName}"]() { return { ${fields.join(", ")} }; }`;
  });

Bun.plugin({
  name: "private fields",
  setup(build) {
    build.onLoad({ filter: /\.ts\?fields$/ }, ({ path }) => ({
      contents: withFieldLists(readFileSync(path.slice(0, -suffix.length), "utf8")),
      loader: "ts",
    }));
  },
});

/** Imports the instrumented copy of a module. `path` is relative to src/. */
export const importWithFields = <Module>(path: string): Promise<Module> =>
  import(join(import.meta.dir, "..", "..", "src", path) + suffix);

/** Returns an object's fields, including private ones if `importWithFields` loaded its class. */
export function fieldsOf(object: object): [name: string, value: unknown][] {
  const fields = Object.entries(object);
  for (let type = Object.getPrototypeOf(object); type !== null; type = Object.getPrototypeOf(type))
    if (Object.hasOwn(type, methodName))
      fields.push(...Object.entries(type[methodName].call(object)));
  return fields;
}
