/**
 * Loads a second copy of the source in which every class can list its private fields. The code is otherwise unchanged, with the
 * same line numbers. A snapshot of the heap shows these fields too, but without numbers, and takes longer than a simulated run.
 */
import { readFileSync } from "node:fs";
import { join } from "node:path";

const suffix = "?fields";
const methodName = "private fields";

/** The formatter ends a class at the start of a line, and indents its fields once. */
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

/** `path` is relative to src/. */
export const importWithFields = <Module>(path: string): Promise<Module> =>
  import(join(import.meta.dir, "..", "..", "src", path) + suffix);

/** All fields of the object. The private ones are missing if its class is not from `importWithFields`. */
export function fieldsOf(object: object): [name: string, value: unknown][] {
  const fields = Object.entries(object);
  for (let type = Object.getPrototypeOf(object); type !== null; type = Object.getPrototypeOf(type))
    if (Object.hasOwn(type, methodName))
      fields.push(...Object.entries(type[methodName].call(object)));
  return fields;
}
