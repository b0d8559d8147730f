"""Checksums of the files on which the result of a test depends."""

import hashlib
import re
import subprocess
from collections.abc import Iterable
from pathlib import Path

IMPORT = re.compile(r"(?m)^ *(?:from \S+ )?import (?:\([^)]*|.*)")
PAGES = re.compile(r"docs/.*|[^/]*\.md|tests/bench/figures\.toml")
STORIES = re.compile(r"tests/scenarios/.*\.(txt|md)")
READERS = {PAGES: re.compile(r"\.md\b|\b(docs|manual|pages|Recipe)\b"), STORIES: re.compile("scenarios")}
"""Files that few tests read, and the words by which the path or the text of such a test is known."""


class Content:
    """The files of a checkout that git does not ignore, as they were when this object was made."""

    def __init__(self, top: Path) -> None:
        listed = subprocess.check_output(["git", "ls-files", "-zco", "--exclude-standard"], cwd=top, text=True)
        self._files = {name: (top / name).read_bytes() for name in listed.split("\0") if (top / name).is_file()}
        self._sums = {name: hashlib.sha256(data).hexdigest() for name, data in self._files.items()}
        self._tests = {name: Path(name).stem for name in self._files if re.fullmatch(r"tests/(.*/)?test_\w+\.py", name)}
        rare = {name for name in self._files if PAGES.fullmatch(name) or STORIES.fullmatch(name)}
        self._common = self._with_imports(self._files.keys() - self._tests.keys() - rare)
        self.whole = self._checksum(self._files)

    def of_test(self, file: str) -> str:
        """Return the checksum of the product, the tests' helpers, this file of tests, and what it imports or reads."""
        if Path(file).parent == Path("tests"):  # these tests are about the repository itself
            return self.whole
        names = self._with_imports([file])
        text = " ".join(name + self._text(name) for name in names)
        for kind, words in READERS.items():
            if words.search(text):
                names.update(filter(kind.fullmatch, self._files))
        names.discard("CHANGELOG.md")
        return self._checksum(self._common | names)

    def _with_imports(self, names: Iterable[str]) -> set[str]:
        """Add the files of tests that these files import, directly or not."""
        found = set(names)
        unread = [name for name in found if name.startswith("tests/")]
        while unread:
            words = set(re.findall(r"\w+", " ".join(IMPORT.findall(self._text(unread.pop())))))
            new = {name for name, stem in self._tests.items() if stem in words} - found
            found |= new
            unread += new
        return found

    def _text(self, name: str) -> str:
        return self._files[name].decode(errors="replace")

    def _checksum(self, names: Iterable[str]) -> str:
        listing = "".join(f"{name} {self._sums[name]}\n" for name in sorted(names))
        return hashlib.sha256(listing.encode()).hexdigest()[:16]
