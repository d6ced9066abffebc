/**
 * Lists what programs can depend on, one line each, for tests/long/releases/compatibility.test.ts.
 */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { API, SignatureKind, SymbolFlags, type Type } from "typescript/unstable/async";
import { type LineResult, objectsIn } from "./command-lines.ts";
import { runProgram } from "./real-cluster.ts";

/** The commands, arguments, flags and variables in the help of an executable. */
export async function listHelp(program: string, words: readonly string[] = []): Promise<string[]> {
  const { stdout } = await runProgram(program, [...words, "--help"]);
  const name = ["rusty-boat", ...words].join(" ");
  // A description can continue on the next line, and a large group has several sections of
  // commands.
  const text = stdout.replace(/\n {3,}/g, "  ");
  const rowsOf = (title: string): readonly string[] =>
    [...text.matchAll(new RegExp(`^${title}\\n((?:  .*\\n)+)`, "gm"))].flatMap(
      ([, rows = ""]) => rows.match(/(?<=^ {2}).+/gm) ?? [],
    );
  const lines = [
    `command ${name}`,
    ...rowsOf("Arguments").map((_, at) => `argument ${name} ${at + 1}`),
  ];
  for (const row of [
    ...rowsOf("Flags(?: that select the cluster)?"),
    ...(words.length === 0 ? rowsOf("(?:Global flags|Flags of every command)") : []),
  ]) {
    const [usage = ""] = row.split("  ");
    for (const flag of usage.match(/(?<=^| )--?[a-z][\w-]*/g) ?? [])
      lines.push(`flag ${name} ${flag}`);
    for (const variable of row.match(/RUSTY_BOAT_\w+(?=\]$)/) ?? [])
      lines.push(`variable ${name} ${variable}`);
  }
  for (const row of rowsOf("Commands.*"))
    lines.push(...(await listHelp(program, [...words, row.split(" ")[0]!])));
  return lines;
}

/**
 * The types of the fields of JSON objects by path, such as `items[].key`. Numbers in names become
 * `N`.
 */
export function fieldTypes(
  objects: readonly Record<string, unknown>[],
): ReadonlyMap<string, ReadonlySet<string>> {
  const fields = new Map<string, Set<string>>();
  const visit = (value: unknown, path: string): void => {
    const type = value === null ? "null" : Array.isArray(value) ? "array" : typeof value;
    fields.set(path, (fields.get(path) ?? new Set<string>()).add(type));
    if (Array.isArray(value)) for (const item of value) visit(item, `${path}[]`);
    else if (type === "object") {
      for (const [name, field] of Object.entries(value as object))
        visit(field, `${path}.${name.replace(/^\d+$/, "N")}`);
    }
  };
  for (const object of objects) {
    // The objects of a stream are of several kinds. `mark` is the old name of `batch-header`.
    const kind = object["event"] ?? object["op"] ?? object["kind"];
    const prefix = kind === undefined ? "" : `(${kind === "mark" ? "batch-header" : kind})`;
    for (const [name, field] of Object.entries(object)) visit(field, `${prefix}.${name}`);
  }
  return fields;
}

/** The fields that each command prints, and the codes of its errors with their exit codes. */
export function listResults(results: readonly LineResult[], commands: readonly string[]): string[] {
  return results.flatMap(({ line, stdout, stderr, exitCode }) => {
    const name = commands
      .filter((command) => `rusty-boat ${line} `.startsWith(`${command} `))
      .reduce((longest, command) => (command.length > longest.length ? command : longest));
    const errors = objectsIn(stderr);
    return [
      ...fieldTypes(objectsIn(stdout))
        .keys()
        .map((path) => `field ${name} ${path}`),
      ...fieldTypes(errors)
        .keys()
        .map((path) => `field rusty-boat ${path}`),
      ...errors.map(({ error }) => `error ${(error as { code: string }).code}, exit ${exitCode}`),
    ].filter((listed) => !listed.endsWith("[]"));
  });
}

/** The names of the metrics in the text format of Prometheus. */
export const listMetrics = (text: string): string[] =>
  [...text.matchAll(/^# TYPE (\S+) (\S+)/gm)].map(([, name, type]) => `metric ${name} ${type}`);

/** The file with the types, in the conditions of an entry point. */
function typesOf(conditions: unknown): string | null {
  if (typeof conditions === "string") return /\.d\.[cm]?ts$/.test(conditions) ? conditions : null;
  return (
    Object.values(conditions as object)
      .map(typesOf)
      .find((file) => file !== null) ?? null
  );
}

/**
 * The entry points of a built package, their exports, and below each export its members, parameters
 * and results, as far as the package declares their types: `export . Boat#put(3).ttl`.
 */
export async function listPackage(folder: string): Promise<string[]> {
  const manifest = JSON.parse(readFileSync(join(folder, "package.json"), "utf8"));
  const lines = Object.keys(manifest.bin).map((name) => `bin ${name}`);
  const files = new Map<string, string>();
  for (const [entry, conditions] of Object.entries(manifest.exports)) {
    lines.push(`entry ${entry}`);
    const types = typesOf(conditions);
    if (types !== null) files.set(entry, join(folder, types));
  }
  const config = join(folder, "tsconfig.surface.json");
  const compilerOptions = { strict: true, module: "preserve", target: "esnext", types: [] };
  const configText = JSON.stringify({ compilerOptions, files: [...files.values()] });
  const fs = { readFile: (path: string) => (path === config ? configText : undefined) };
  const api = new API({ cwd: folder, fs });
  try {
    const snapshot = await api.updateSnapshot({ openProjects: [config] });
    const { checker, program } = snapshot.getProjects()[0]!;
    const exported: {
      name: string;
      isValue: boolean;
      types: readonly (readonly [string, Type])[];
    }[] = [];
    for (const [entry, file] of files) {
      const module = await checker.getSymbolAtLocation((await program.getSourceFile(file))!);
      for (const alias of await checker.getExportsOfModule(module!)) {
        const isAlias = (alias.flags & SymbolFlags.Alias) !== 0;
        const symbol = isAlias ? await checker.getAliasedSymbol(alias) : alias;
        const name = `export ${entry} ${alias.name}`;
        const isValue = (symbol.flags & SymbolFlags.Value) !== 0;
        const types: [string, Type][] = [];
        if (isValue) types.push([name, (await checker.getTypeOfSymbol(symbol))!]);
        if ((symbol.flags & SymbolFlags.Type) !== 0)
          types.push([`${name}#`, await checker.getDeclaredTypeOfSymbol(symbol)]);
        lines.push(isValue ? name : `${name}#`);
        exported.push({ name, isValue, types });
      }
    }
    const visit = async (path: string, type: Type | undefined, depth: number): Promise<void> => {
      if (type === undefined || depth > depthMax) return;
      if (type.isUnionType()) {
        for (const member of await type.getTypes()) await visit(path, member, depth);
        return;
      }
      if (type.isTypeParameter())
        return visit(path, await checker.getBaseConstraintOfType(type), depth);
      // An array or a generator with further fields.
      if (type.isIntersectionType()) {
        for (const member of await type.getTypes())
          if (member.isTypeReference()) await visit(path, member, depth);
      }
      if (type.isStringLiteralType() && depth <= 1) lines.push(`${path} = "${type.value}"`);
      if (!type.isObjectType() && !type.isIntersectionType()) return;
      const symbol = await type.getSymbol();
      // A class is listed under its own name.
      if (depth > 0 && symbol !== undefined && (symbol.flags & SymbolFlags.Class) !== 0) return;
      if (depth > 0 && type.isTypeReference()) {
        const [content] = await checker.getTypeArguments(type);
        await visit(path, content, depth);
      }
      for (const kind of [SignatureKind.Call, SignatureKind.Construct]) {
        for (const signature of await checker.getSignaturesOfType(type, kind)) {
          for (const [at, parameter] of (await signature.getParameters()).entries()) {
            lines.push(`${path}(${at + 1})`);
            await visit(`${path}(${at + 1})`, await checker.getTypeOfSymbol(parameter), depth + 1);
          }
          if (kind === SignatureKind.Call)
            await visit(`${path}()`, await checker.getReturnTypeOfSignature(signature), depth + 1);
        }
      }
      for (const property of await checker.getPropertiesOfType(type)) {
        const isOwn = property.declarations.some(({ path: file }) => file.startsWith(folder));
        if (!isOwn || /^(__)?#/.test(property.name)) continue;
        // The compiler appends a number to the name of a symbol such as `Symbol.dispose`.
        const name = property.name.replace(/^__(@\w+)@\d+$/, "$1");
        const member = path.endsWith("#") ? `${path}${name}` : `${path}.${name}`;
        lines.push(member);
        await visit(member, await checker.getTypeOfSymbol(property), depth + 1);
      }
    };
    for (const { types } of exported) for (const [path, type] of types) await visit(path, type, 0);
    return lines;
  } finally {
    await api.close();
  }
}

/** A member, its parameter, and the fields of that. */
const depthMax = 2;
