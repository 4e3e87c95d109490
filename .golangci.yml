# make lint runs golangci-lint with this file. test/lint then decides which findings count on which lines.
version: "2"

linters:
  default: standard # errcheck, govet, ineffassign, staticcheck, unused
  enable: [lll]
  settings:
    lll:
      line-length: 120
      tab-width: 1
  exclusions:
    generated: disable
    presets: [std-error-handling] # the errors of Close, Flush, Remove and Print may go unchecked

issues:
  max-issues-per-linter: 0
  max-same-issues: 0
  uniq-by-line: false
