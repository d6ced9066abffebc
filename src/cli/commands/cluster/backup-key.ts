/** `cluster backup-key`: creates a key file for encrypted backups. */
import { formatTime } from "../../../backup/backup-file.ts";
import { createKeyFile } from "../../../backup/encryption/key-file.ts";
import { argument, filePath } from "../../args/flag-values.ts";
import { command } from "../../command.ts";

export const backupKeyCommand = command({
  description: "Create a key file for encrypted backups, and print its public key.",
  args: { file: argument("The file to create", filePath()) },
  examples: {
    "rusty-boat cluster backup-key backup.key": "create a key for --backup-key-file",
  },
  async run({ args: { file }, context }) {
    const publicKey = await createKeyFile(file, formatTime(Date.now()));
    await context.output.print({ text: () => publicKey, json: () => ({ file, publicKey }) });
    await context.messages.printLine(
      `keep a copy of ${file} on another machine; without the key, the backup cannot be restored`,
    );
  },
});
