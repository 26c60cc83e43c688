"""Reads the user's input: files of JSON lines or CSV, and the fields of one row."""

import codecs
import csv
import json
import re
from collections.abc import Callable, Iterator
from decimal import Decimal
from itertools import chain
from pathlib import Path
from typing import Any

Row = dict[str, Any]


def check_file(path: Path, check: Callable[[Row], object]) -> None:
    """Finds a mistake before anything is sent, so that the mended file is not counted twice."""
    if not sum(1 for _ in read_file(path, check)):
        raise ValueError(f"{path} has no rows")


def read_file(path: Path, check: Callable[[Row], object] = bool) -> Iterator[Row]:
    if path.exists() and not path.is_file():
        raise ValueError(f"{path} is no regular file; send a stream with `coreline produce`")
    with path.open("rb") as raw:
        is_wide = raw.read(2) in (codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)
    number = 0

    def lines() -> Iterator[str]:
        nonlocal number
        with path.open(encoding="utf-16" if is_wide else "utf-8-sig") as file:
            for line in file:
                number += 1
                yield line

    try:
        for row in parse_lines(lines()):
            check(row)
            yield row
    except UnicodeError as error:
        raise ValueError(f"{path} is not UTF-8 or UTF-16 text; save it as UTF-8") from error
    except csv.Error as error:
        raise ValueError(f"{path}:{number}: line 1 is no JSON, and this no CSV: {error}") from error
    except ValueError as error:
        raise ValueError(f"{path}:{number}: {error}") from error


def parse_lines(lines: Iterator[str]) -> Iterator[Row]:
    first = next((line for line in lines if line.strip(",;\t \n")), "")
    lines = chain([first], lines)
    if first.lstrip().startswith(("{", "[")):
        yield from (parse_json(line) for line in lines if line.strip())
        return
    delimiter = max(",;\t|", key=first.count)
    if first.startswith("sep="):  # Excel's hint.
        next(lines)
    table = csv.reader(lines, delimiter=delimiter, skipinitialspace=True, strict=True)
    names = [name.strip() for name in next(table, [])]
    if twice := [name for name in names if name and names.count(name) > 1]:
        raise ValueError(f"two columns are named {twice[0]!r}")
    for cells in table:
        if "".join(cells[len(names) :]).strip():
            raise ValueError(f"more cells than the first line has column names: {names}")
        if "".join(cells).strip():
            yield {name: cell.strip() for name, cell in zip(names, cells, strict=False) if name}


def parse_json(data: str | bytes | None) -> Row:
    """Fractions stay text, because a float would round them."""
    try:
        row = json.loads(data or "", parse_float=str)
    except (ValueError, RecursionError):
        row = None
    if not isinstance(row, dict):
        raise ValueError(f"expected one JSON object on one line, found {data!r:.60}")
    return row


def field(row: Row, name: str, default: str = "") -> str:
    """The text of a field, whatever the case of its name."""
    value = row.get(name, next((row[key] for key in row if key.lower() == name.lower()), None))
    found = ("" if value is None else str(value).strip()) or default
    if not found:
        raise ValueError(f"no value for {name!r}; the fields are {list(row)!r:.200}")
    if isinstance(value, dict | list) or len(found.encode()) > 1000:
        raise ValueError(f"{name} {found!r:.60} is no single value of at most 1000 bytes")
    return found


def amount(row: Row, name: str, mark: str = ".") -> Decimal:
    found = field(row, name)
    if not re.fullmatch(rf"[-+]?(\d{{1,20}}|\d{{0,20}}[{mark}]\d{{1,20}})([eE][-+]?\d\d?)?", found):
        raise ValueError(f"{name} {found!r:.60} is not a number like 1234{mark}50")
    return Decimal(found.replace(mark, "."))
