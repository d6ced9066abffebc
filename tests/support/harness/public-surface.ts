/**
 * Lists the public interface that applications and scripts can depend on, one item per line, for
 * tests/long/releases/compatibility.test.ts.
 */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { API, SignatureKind, SymbolFlags, type Type } from "typescript/async";
import { createFileSystemLayer } from "typescript/fs";
import { type LineResult, objectsIn } from "./command-lines.ts";
import { runProgram } from "./real-cluster.ts";

/**
 * Lists the commands, arguments, flags and environment variables in an executable's `--help`
 * output, including those of all subcommands.
 */
export async function listHelp(program: string, words: readonly string[] = []): Promise<string[]> {
  const { stdout } = await runProgram(program, [...words, "--help"]);
  const name = ["rusty-boat", ...words].join(" ");
  // Descriptions can wrap onto the next line, so join those lines first. A large command group can
  // also have several sections with commands, so collect the rows of every matching section.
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
 * Collects the types that occur in each field of the JSON objects, keyed by path, such as
 * `items[].key`. Numeric field names are replaced with `N`.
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
    // One output stream can mix several kinds of object, so the kind becomes part of the path.
    // `mark` is the old name for `batch-header`.
    const kind = object["event"] ?? object["op"] ?? object["kind"];
    const prefix = kind === undefined ? "" : `(${kind === "mark" ? "batch-header" : kind})`;
    for (const [name, field] of Object.entries(object)) visit(field, `${prefix}.${name}`);
  }
  return fields;
}

/**
 * Lists the JSON fields that each command prints, and each error code together with its exit code.
 */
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

/** Lists the name and type of each metric in a Prometheus text exposition. */
export const listMetrics = (text: string): string[] =>
  [...text.matchAll(/^# TYPE (\S+) (\S+)/gm)].map(([, name, type]) => `metric ${name} ${type}`);

/**
 * Finds the type declaration file in an entry point's export conditions. Returns null if there is
 * none.
 */
function typesOf(conditions: unknown): string | null {
  if (typeof conditions === "string") return /\.d\.[cm]?ts$/.test(conditions) ? conditions : null;
  return (
    Object.values(conditions as object)
      .map(typesOf)
      .find((file) => file !== null) ?? null
  );
}

/**
 * Lists a built package's entry points and exports. For each export, it also lists the members,
 * parameters and return values whose types the package itself declares, as in
 * `export . Boat#put(3).ttl`.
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
  const fileSystem = createFileSystemLayer([[config, configText]]);
  const api = new API({ cwd: folder });
  try {
    const snapshot = await api.createSnapshot({ openProjects: [config], fileSystem });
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
      // An intersection can be an array or a generator with extra fields, so visit that part too.
      if (type.isIntersectionType()) {
        for (const member of await type.getTypes())
          if (member.isTypeReference()) await visit(path, member, depth);
      }
      if (type.isStringLiteralType() && depth <= 1) lines.push(`${path} = "${type.value}"`);
      if (!type.isObjectType() && !type.isIntersectionType()) return;
      const symbol = await type.getSymbol();
      // Skip nested classes, because each class is listed under its own name.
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
        // Strip the number that the compiler appends to symbol-keyed names such as
        // `Symbol.dispose`.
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

/**
 * How deep the listing goes: far enough to cover a method, its parameter, and that parameter's
 * fields.
 */
const depthMax = 2;
