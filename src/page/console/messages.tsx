/** The notifications that show the results of the user's actions. */
import { signal } from "@preact/signals";
import { useEffect } from "preact/hooks";
import { WithCommands } from "../components/stored-text.tsx";
import { type Subject, SubjectName } from "../components/subject.tsx";

type Message = {
  readonly text: string;
  readonly isError: boolean;
  readonly subject: Subject | undefined;
};

const messages = signal<readonly Message[]>([]);
const messageMs = 5000;

const idOf = ({ subject }: Message): string => JSON.stringify(subject ?? null);

function close(message: Message): void {
  messages.value = messages.value.filter((other) => other !== message);
}

/** Shows a message in place of the last one with the same subject. An error stays until it is closed. */
export function report(text: string, { isError = false, subject }: Partial<Message> = {}): void {
  const message = { text, isError, subject };
  messages.value = [...messages.value.filter((other) => idOf(other) !== idOf(message)), message];
  if (!isError) setTimeout(close, messageMs, message);
}

export function Messages() {
  // The next user must not find this user's messages.
  useEffect(() => () => messages.value.forEach(close), []);
  return (
    <div class="message" role="status">
      {messages.value.map((message) => (
        <p key={idOf(message)} class="notice" data-state={message.isError ? "broken" : "well"}>
          <span>
            {message.subject === undefined ? null : (
              <strong>
                <SubjectName subject={message.subject} isFirst />:{" "}
              </strong>
            )}
            <span>{message.isError ? <WithCommands text={message.text} /> : message.text}</span>
          </span>
          {message.isError ? (
            <button type="button" onClick={() => close(message)}>
              Close
            </button>
          ) : null}
        </p>
      ))}
    </div>
  );
}
