"""Splits SQL into tokens by the rules of PostgreSQL's lexer. `libraries/sql-cases.json` tests both libraries."""

import re
import string
from collections.abc import Callable, Iterator
from functools import lru_cache
from typing import TypeVar

T = TypeVar("T")

# PostgreSQL takes every character beyond ASCII for a letter.
_LETTER = r"A-Za-z_\x80-\U0010ffff"
# Two quotes stand for one, and a string goes on in the next one if only space and line comments lie between them.
_INNER_QUOTES = r"' (?: \s | --[^\n\r]*[\n\r] )* '"
# A quote that is never closed takes the rest of the text, so that no part of the text is read twice. The pattern
# therefore needs no possessive or atomic group, which early releases of Python 3.11 can match wrongly.
_TOKEN = re.compile(
    rf"""
    --[^\n\r]* | /\*
    | [eE]' [^'\\]* (?: (?: \\. | {_INNER_QUOTES} ) [^'\\]* )* '?
    | ' [^']* (?: '' [^']* )* '?
    | " [^"]* (?: "" [^"]* )* "?
    | (?P<tag> \$ (?: [{_LETTER}] [{_LETTER}\d]* )? \$ ) .*? (?: (?P=tag) | \Z )
    | (?P<word> [{_LETTER}] [{_LETTER}\d$]* )
    | \S
    """,
    re.ASCII | re.DOTALL | re.VERBOSE,
)
_COMMENT_MARK = re.compile(r"/\*|\*/")
_ASCII_LOWER = str.maketrans(string.ascii_uppercase, string.ascii_lowercase)
# A longer text usually holds its values, and does not come again.
_CACHED_LENGTH_MAX = 4096


def cached_by_text(judge: Callable[[str], T]) -> Callable[[str], T]:
    """Handlers send the same few statements again and again, and reading one costs about as much as sending it."""
    cached = lru_cache(1024)(judge)
    return lambda text: cached(text) if len(text) <= _CACHED_LENGTH_MAX else judge(text)


def tokens(text: str) -> Iterator[str]:
    """The tokens of a text, without its comments. Only as much is read as the caller takes.

    A word comes with its ASCII letters in lower case, and a string or a quoted name as it is written. Any other
    character is a token of its own.
    """
    position = 0
    while match := _TOKEN.search(text, position):
        token = match[0]
        position = match.end()
        if token == "/*":
            position = _after_comment(text, position)
        elif match["word"]:
            yield token.translate(_ASCII_LOWER)
        elif not token.startswith("--"):
            yield token


def _after_comment(text: str, position: int) -> int:
    """The position after a block comment whose inside begins at `position`. Such comments nest."""
    depth = 1
    for mark in _COMMENT_MARK.finditer(text, position):
        depth += 1 if mark[0] == "/*" else -1
        if depth == 0:
            return mark.end()
    return len(text)
