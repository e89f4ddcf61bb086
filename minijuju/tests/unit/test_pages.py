"""The generated documentation is up to date."""

import importlib.util
import pathlib

ROOT = pathlib.Path(__file__).parents[2]


def test_generated_pages_are_up_to_date():
    spec = importlib.util.spec_from_file_location("pages", ROOT / "scripts" / "pages.py")
    assert spec
    assert spec.loader
    made = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(made)
    for name, page in made.PAGES.items():
        assert (ROOT / "docs" / name).read_text() == page()
