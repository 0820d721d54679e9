// Splits SQL into tokens by the rules of PostgreSQL's lexer. `libraries/sql-cases.json` tests both libraries.

/** PostgreSQL takes every character beyond ASCII for a letter. */
const LETTER = String.raw`A-Za-z_\x80-\uffff`;
/** Two quotes stand for one, and a string goes on in the next one if only space and line comments lie between them. */
const INNER_QUOTES = String.raw`'(?:\s|--[^\n\r]*[\n\r])*'`;
/** A quote that is never closed takes the rest of the text, so that no part of the text is read twice. */
const QUOTED = [
  String.raw`[eE]'[^'\\]*(?:(?:\\[^]|${INNER_QUOTES})[^'\\]*)*'?`,
  String.raw`'[^']*(?:''[^']*)*'?`,
  String.raw`"[^"]*(?:""[^"]*)*"?`,
  String.raw`(?<tag>\$(?:[${LETTER}][${LETTER}\d]*)?\$)[^]*?(?:\k<tag>|$)`,
].join("|");
const TOKEN = new RegExp(String.raw`--[^\n\r]*|/\*|${QUOTED}|(?<word>[${LETTER}][${LETTER}\d$]*)|\S`, "g");
const COMMENT_MARK = /\/\*|\*\//g;

/**
 * The tokens of a text, without its comments. A word comes with its ASCII letters in lower case, and a string or a
 * quoted name as it is written. Any other character is a token of its own. Only as much is read as the caller takes.
 */
export function* tokens(text: string): Generator<string, undefined> {
  for (let match, position = 0; (match = search(TOKEN, text, position));) {
    const token = match[0];
    position = match.index + token.length;
    if (token === "/*") position = afterComment(text, position);
    else if (match.groups?.word) yield token.replace(/[A-Z]+/g, (letters) => letters.toLowerCase());
    else if (!token.startsWith("--")) yield token;
  }
}

/** The tokens of each statement of a text. */
export function statements(text: string): string[][] {
  const all: string[][] = [[]];
  for (const token of tokens(text)) {
    if (token === ";") all.push([]);
    else all.at(-1)?.push(token);
  }
  return all;
}

/** The position after a block comment whose inside begins at `position`. Such comments nest. */
function afterComment(text: string, position: number): number {
  for (let depth = 1; depth > 0;) {
    const mark = search(COMMENT_MARK, text, position);
    if (!mark) return text.length;
    depth += mark[0] === "/*" ? 1 : -1;
    position = mark.index + 2;
  }
  return position;
}

function search(pattern: RegExp, text: string, position: number): RegExpExecArray | null {
  pattern.lastIndex = position;
  return pattern.exec(text);
}
