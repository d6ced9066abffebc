/**
 * Generates type tests for every public function and method of a release. Calling a method is not
 * the only way to depend on its type: programs also mock it, wrap it, and derive types from it. A
 * new overload, or a new required field in a result, breaks these programs but no direct call.
 *
 * The tests state their expectations with a copy of the release's declarations, which stands for
 * the types that the author of such a program would have written by hand.
 */
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { listPackage } from "../harness/public-surface.ts";
import { compile } from "./compile.ts";
import type { Probes } from "./probe.ts";

/** The ways to use a method. `was` is its released type, and `is` its type in the tested build. */
const uses: Readonly<Record<string, (was: string, is: string) => string>> = {
  "a mock with the same signature": (was, is) => `const _: ${is} = some<${was}>();`,
  "a mock that returns a fixed result": (was, is) =>
    `const _: ${is} = () => some<ReturnType<${was}>>();`,
  "a mock that reads its arguments": (was, is) =>
    `const _: ${is} = (..._: Parameters<${was}>) => some<ReturnType<${was}>>();`,
  "a callback": (was, is) => `const _: ${was} = some<${is}>();`,
  "a wrapper": (was, is) =>
    `const _: ReturnType<${was}> = wrap(some<${is}>())(...some<Parameters<${was}>>());`,
  "a value of its Parameters": (was, is) =>
    `const _: Parameters<${is}> = some<Parameters<${was}>>();`,
  "a value of its ReturnType": (was, is) =>
    `const _: ReturnType<${is}> = some<ReturnType<${was}>>();`,
  "a reader of its ReturnType": (was, is) =>
    `const _: ReturnType<${was}> = some<ReturnType<${is}>>();`,
};

const helpers = [
  "declare const some: <T>() => T;",
  "declare const wrap: <A extends unknown[], R>(call: (...args: A) => R) => (...args: A) => R;",
];

const packageName = (entry: string): string => `rusty-boat${entry.slice(1)}`;

type Copy = {
  readonly files: ReadonlyMap<string, string>;
  /** The file that declares each public class. */
  readonly classFiles: ReadonlyMap<string, string>;
};

/**
 * Copies a release's declarations into `released/`. A program cannot create instances of the
 * library's classes, and always gets them from the build that it runs with. In the copy, the name
 * of a class therefore refers to the tested build, and the class itself becomes `ReleasedNAME`.
 */
function copyDeclarations(library: string, surface: readonly string[]): Copy {
  const files = new Map<string, string>();
  const classFiles = new Map<string, string>();
  const names = readdirSync(library, { recursive: true, encoding: "utf8" });
  for (const name of names.filter((one) => one.endsWith(".d.ts"))) {
    const redirect = (declaration: string, className: string): string => {
      const entry = surface.map((line) => line.split(" ")).find((words) => words[2] === className);
      if (entry === undefined) return declaration;
      classFiles.set(className, `./released/${name.replace(/\.d\.ts$/, ".js")}`);
      const imported = `import { ${className} } from "${packageName(entry[1]!)}";`;
      return `${imported}\nexport { ${className} };\nexport declare class Released${className}`;
    };
    const text = readFileSync(join(library, name), "utf8");
    files.set(`released/${name}`, text.replaceAll(/export declare class (\w+)/g, redirect));
  }
  return { files, classFiles };
}

/** Returns sample type arguments for a generic type, or an empty string for any other type. */
function typeArgumentsOf({ files }: Copy, name: string): string {
  const declaration = new RegExp(`(?:class Released|type |interface )${name}<([^>]*)>`);
  const parameters = declaration.exec([...files.values()].join("\n"))?.[1]?.split(",");
  if (parameters === undefined) return "";
  const samples = parameters.map((one, at) =>
    one.includes(" extends ") ? /extends (\w+)/.exec(one)![1] : `{ field${at}: number }`,
  );
  return `<${samples.join(", ")}>`;
}

/**
 * Returns the tests for one line of the public surface. If the member is not a function, its tests
 * do not compile with the release itself, so they are not compared.
 */
function testsOf(line: string, copy: Copy): readonly (readonly [name: string, code: string])[] {
  const [, entry, owner, member] = /^export (\S+) (\w+)(?:#(\w+))?$/.exec(line) ?? [];
  if (entry === undefined || owner === undefined) return [];
  const tested = `import("${packageName(entry)}")`;
  const file = entry === "." ? "index" : entry.slice(2);
  const path = copy.files.has(`released/${file}.d.ts`) ? file : `adapters/${file}`;
  const released = `import("./released/${path}.js")`;
  const classFile = copy.classFiles.get(owner);
  if (member === undefined && classFile !== undefined) return [];

  const memberOf = (type: string): string =>
    member === undefined
      ? `typeof ${type}`
      : `NonNullable<${type}${typeArgumentsOf(copy, owner)}["${member}"]>`;
  const was = memberOf(
    classFile === undefined ? `${released}.${owner}` : `import("${classFile}").Released${owner}`,
  );
  const is = memberOf(`${tested}.${owner}`);
  const name = member === undefined ? owner : `${owner}#${member}`;
  return Object.entries(uses).map(([use, write]) => [
    `method ${name} of ${packageName(entry)}, as ${use}`,
    // `Parameters` fails unless the member is a function.
    `{ type _Call = Parameters<${was}>; ${write(was, is)} }`,
  ]);
}

export function methodProbes(library: string): Probes {
  let listing: Promise<string[]> | undefined;
  return async ({ project }, earlier) => {
    listing ??= listPackage(library);
    const surface = [...new Set(await listing)];
    const copy = copyDeclarations(library, surface);
    const tests = surface.flatMap((line) => testsOf(line, copy));
    const program = [...helpers, ...tests.map(([, code]) => code)].join("\n");
    const files = new Map([...copy.files, ["methods.mts", program]]);
    const outcomeAt = await compile(join(project, "methods"), files);
    const outcomes = new Map(
      tests.map(([name], at) => [name, outcomeAt(`methods.mts:${helpers.length + at + 1}`)]),
    );
    if (earlier === null) checkCoverage(surface, outcomes);
    return outcomes;
  };
}

/** The errors for a member of only one variant of a union, and for one that may not be a function. */
const notAMethod = /"TS2339: |"TS2344: /;

/**
 * Throws unless at least half of each method's tests compile with the release that declares it.
 * Not every use is valid for every method. For example, a generic method has no fixed result.
 */
function checkCoverage(surface: readonly string[], outcomes: ReadonlyMap<string, unknown>): void {
  const missed = surface.flatMap((line) => {
    const [, entry, name] = /^export (\S+) (\w+#\w+|[a-z]\w*)\(1\)$/.exec(line) ?? [];
    if (entry === undefined) return [];
    const results = Object.keys(uses).map((use) =>
      JSON.stringify(outcomes.get(`method ${name} of ${packageName(entry)}, as ${use}`)),
    );
    const errors = results.filter((result) => result !== '"compiles"' && !notAMethod.test(result));
    return errors.length <= results.length / 2 ? [] : [`${name}: ${errors[0]}`];
  });
  if (missed.length > 0) throw new Error(`methods without type tests:\n${missed.join("\n")}`);
}
