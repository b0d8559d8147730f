# The hooks run the pinned tools of .venv (scripts/setup tools), so they download nothing and agree with scripts/test.
repos:
  - repo: local
    hooks:
      - id: ruff
        name: ruff check
        language: system
        entry: .venv/bin/ruff check .
        types: [python]
        pass_filenames: false
      - id: format
        name: ruff format
        language: system
        entry: .venv/bin/ruff format --check .
        types: [python]
        pass_filenames: false
      - id: mypy
        name: mypy
        language: system
        entry: .venv/bin/mypy
        types: [python]
        pass_filenames: false
      - id: docs
        name: links, paths and commands in the docs
        language: system
        entry: .venv/bin/python -m pytest -q tests/project/test_docs.py
        always_run: true
        pass_filenames: false
