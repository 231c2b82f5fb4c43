# The linters that come from conda-forge. make lint-deps installs them.
channels: [conda-forge]
dependencies:
  - actionlint=1.7.12
  - mypy=2.3.0
  - python=3.11
  - ruff=0.16.9
  - shellcheck=0.11.0
