package sources

import (
	"path/filepath"
	"slices"
	"strings"

	"github.com/git-pkgs/gitignore"
)

// kind says what a change of a file means.
type kind int

const (
	// kindOutput is what programs write. A build gets it, but its change starts none.
	kindOutput kind = iota
	// kindData is a source other than code, such as a page, a table or a model.
	kindData
	// kindCode is a source even if Git ignores it, because a tool generates it or it holds secrets.
	kindCode
	// kindStack is the stack file, whose changes have their own way.
	kindStack
)

// journalSuffix ends the name of the journal that weir calls submit keeps beside its results.
const journalSuffix = ".journal"

var (
	outputPatterns = patterns(
		"*.log", "*.log.*", "*.out", "*.err", "*.pid", "*.jsonl", "*.ndjson", "*"+journalSuffix, "/log/", "/logs/",
		"*.db", "*.sqlite", "*.sqlite3", "*.duckdb", "*.rdb", "*.aof", "*.mdb", "*-journal", "*-wal", "*-shm", "*.wal",
		"*.tmp", ".coverage", ".cache/", ".idea/", ".vscode/",
	)
	codePatterns = patterns(
		"*.py", "*.js", "*.mjs", "*.cjs", "*.ts", "*.mts", "*.cts", "*.css", "*.html", "*.go", "*.sh", "*.rb", "*.php", "*.wasm", "*.so", "*.node", "*.jar", "*.mo",
		"requirements*.txt", "package*.json", ".npmrc", "pip.conf", ".netrc", "go.mod", "go.sum", "go.work", "Dockerfile",
		".env", ".env.*", "*.env", "*.local.*", "config.*", "settings.*", "secrets.*", "credentials.*",
	)
)

func patterns(lines ...string) *gitignore.Matcher {
	m := gitignore.New("")
	m.AddPatterns([]byte(strings.Join(lines, "\n")), "")
	return m
}

// No function needs the names below, so they are in no build. They are compared without patterns, because each listing
// asks for every file.
var (
	// scratchNames belong to version control and other tools. A build installs its own packages.
	scratchNames = []string{
		".git", ".hg", ".svn", ".jj", "node_modules", "__pycache__", ".mypy_cache", ".pytest_cache", ".ruff_cache", ".DS_Store",
	}
	// scratchPrefixes and scratchSuffixes are those of editors' locks and backups, and of unfinished downloads.
	scratchPrefixes = []string{".#", ".~lock.", "~$"}
	scratchSuffixes = []string{"~", ".swp", ".swo", ".swx", ".kate-swp", ".crdownload"}
)

func isScratch(name string) bool {
	isAutoSave := strings.HasPrefix(name, "#") && strings.HasSuffix(name, "#")
	return isAutoSave || slices.Contains(scratchNames, name) ||
		slices.ContainsFunc(scratchPrefixes, func(prefix string) bool { return strings.HasPrefix(name, prefix) }) ||
		slices.ContainsFunc(scratchSuffixes, func(suffix string) bool { return strings.HasSuffix(name, suffix) })
}

// kindOf classifies a file, which need not exist any more. Code is always a source. Of other files, the project's
// .gitignore files decide first, and then the names that logs, results and databases usually have.
func (l *Listing) kindOf(path string) kind {
	name := filepath.Base(path)
	isProgram := l.entries[path].mode&0o100 != 0 && filepath.Ext(name) == "" // some file systems make all files executable
	switch {
	case path == filepath.Base(l.selection.Stack):
		return kindStack
	case isProgram || codePatterns.Match(name):
		return kindCode
	case l.isOutput(path):
		return kindOutput
	}
	return kindData
}

func (l *Listing) isSource(path string) bool {
	kind := l.kindOf(path)
	return kind == kindCode || kind == kindData
}

func (l *Listing) isOutput(path string) bool {
	top := "."
	for _, folder := range l.selection.Folders {
		if isWithin(folder.Path, path) {
			top = filepath.Clean(folder.Path)
		}
	}
	// If Git ignores any name in the folder, a tool generates it, as for a static site. Its files are sources nonetheless.
	isGenerated := l.ignored.Match(filepath.Join(top, "any name"))
	if rule := l.ignored.MatchDetail(path); rule.Matched && !isGenerated {
		return rule.Ignored
	}
	return l.Has(path+journalSuffix) || outputPatterns.Match(strings.TrimPrefix(path, top+"/"))
}
