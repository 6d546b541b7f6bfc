"""MkDocs hooks that derive the navigation from docs/README.md, and give linked directories an index page."""
import os
import re
from pathlib import Path


def on_config(config):
    root = Path(config.docs_dir)
    config.nav = [{"Overview": "README.md"}, {"All pages": "docs/README.md"}]
    for section in (root / "docs/README.md").read_text().split("\n## ")[1:]:
        pages = [{title: os.path.normpath(f"docs/{path}")} for title, path in re.findall(r"^\| \[(.*?)\]\((.*?)\)", section, re.M)]
        config.nav.append({section.splitlines()[0]: pages})
    for directory in (root / "deploy").iterdir():
        files = sorted(path.relative_to(directory) for path in directory.rglob("[!.]*") if path.is_file())
        (directory / "index.md").write_text(f"# deploy/{directory.name}\n\n" + "".join(f"- [`{file}`]({file})\n" for file in files))


def on_page_markdown(markdown, **_):
    return re.sub(r"(\]\([./]*deploy/\w+)\)", r"\1/index.md)", markdown)
