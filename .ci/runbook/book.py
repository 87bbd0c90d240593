"""The code blocks of the book, so that the trial runs what an operator reads."""

import re
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]


class Page:
    def __init__(self, path: str, first_heading: str, replacements: dict[str, str]) -> None:
        """Reads the page from this heading on. The replacements are those that its reader would make."""
        text = (ROOT / path).read_text()
        text = text[text.index(first_heading) :]
        for old, new in replacements.items():
            text = text.replace(old, new)
        self.sections: dict[str, list[str]] = {}
        blocks: list[str] = []
        for code, heading in re.findall(r"^```\w+\n(.*?)^```|^#+ ([^\n]+)", text, re.DOTALL | re.MULTILINE):
            if heading:
                blocks = self.sections.setdefault(heading, [])
            else:
                blocks.append(code)
        self.unused = {code for blocks in self.sections.values() for code in blocks}

    def block(self, heading: str, number: int = 0) -> str:
        code = self.sections[heading][number]
        self.unused.discard(code)
        return code
