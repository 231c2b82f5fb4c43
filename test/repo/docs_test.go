package repo_test

import (
	"cmp"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const root = "../.."

var (
	testFunc     = regexp.MustCompile(`(?m)^func ((Test|Fuzz|Benchmark|Example)\w*)\(`)
	testName     = regexp.MustCompile("`((?:Test|Fuzz|Benchmark)[A-Z]\\w+)`")
	markdownLink = regexp.MustCompile(`\]\(([^)#\s]*)(?:#([^)]*))?\)`)
	heading      = regexp.MustCompile(`(?m)^#+ (.*)$`)
	punctuation  = regexp.MustCompile(`[^\pL\pN _-]`)
	sourceFile   = regexp.MustCompile("`([\\w/.-]*\\w\\.go)`")
)

// readRepository returns the names of all tests and Go files, and the Markdown files by their path.
func readRepository(t *testing.T) (tests, files map[string]bool, pages map[string]string) {
	t.Helper()
	tests, files, pages = map[string]bool{}, map[string]bool{}, map[string]string{}
	err := filepath.WalkDir(root, func(path string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if name := e.Name(); e.IsDir() && (name == "bin" || name == "dist" || name == "node_modules" || path != root && strings.HasPrefix(name, ".")) {
			return fs.SkipDir
		}
		switch filepath.Ext(path) {
		case ".go":
			files[filepath.Base(path)] = true
			if strings.HasSuffix(path, "_test.go") {
				text, err := os.ReadFile(path)
				if err != nil {
					return err
				}
				for _, m := range testFunc.FindAllSubmatch(text, -1) {
					tests[string(m[1])] = true
				}
			}
		case ".md":
			text, err := os.ReadFile(path)
			if err != nil {
				return err
			}
			pages[path] = string(text)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return tests, files, pages
}

// TestReferencesInDocs checks that the tests, source files and pages that the
// documentation refers to exist.
func TestReferencesInDocs(t *testing.T) {
	tests, files, pages := readRepository(t)
	for path, text := range pages {
		for _, m := range testName.FindAllStringSubmatch(text, -1) {
			if !tests[m[1]] {
				t.Errorf("%s refers to %s, which does not exist", path, m[1])
			}
		}
		for _, m := range sourceFile.FindAllStringSubmatch(text, -1) {
			if !files[filepath.Base(m[1])] {
				t.Errorf("%s refers to %s, which does not exist", path, m[1])
			}
		}
		for _, m := range markdownLink.FindAllStringSubmatch(text, -1) {
			if strings.Contains(m[1], "://") || strings.HasPrefix(m[1], "mailto:") {
				continue
			}
			target := filepath.Join(filepath.Dir(path), cmp.Or(m[1], filepath.Base(path)))
			if _, err := os.Stat(target); err != nil {
				t.Errorf("%s has a broken link: %v", path, err)
			} else if m[2] != "" && !hasAnchor(pages[target], m[2]) {
				t.Errorf("%s has a broken link: %s has no heading #%s", path, target, m[2])
			}
		}
	}
}

// hasAnchor reports whether GitHub gives a heading of the page this anchor.
func hasAnchor(page, anchor string) bool {
	return slices.ContainsFunc(heading.FindAllStringSubmatch(page, -1), func(m []string) bool {
		return anchor == strings.ReplaceAll(punctuation.ReplaceAllString(strings.ToLower(m[1]), ""), " ", "-")
	})
}

// TestIndexListsEveryPage checks that docs/README.md links to each page in the folders of the manual.
func TestIndexListsEveryPage(t *testing.T) {
	docs := os.DirFS(filepath.Join(root, "docs"))
	index, err := fs.ReadFile(docs, "README.md")
	if err != nil {
		t.Fatal(err)
	}
	pages, err := fs.Glob(docs, "*/*.md")
	if err != nil || len(pages) == 0 {
		t.Fatalf("%d pages, %v", len(pages), err)
	}
	for _, page := range pages {
		if !strings.Contains(string(index), "]("+page+")") {
			t.Errorf("docs/README.md has no link to %s", page)
		}
	}
}

// A guide that has outgrown one reading has a second subject, or details that belong in comments.
func TestGuidesAreShort(t *testing.T) {
	const maxWords = 1500
	_, _, pages := readRepository(t)
	for path, text := range pages {
		folder := filepath.Base(filepath.Dir(path))
		if words := len(strings.Fields(text)); (folder == "guides" || folder == "start") && words > maxWords {
			t.Errorf("%s has %d words, want at most %d", path, words, maxWords)
		}
	}
}

// TestImagesBelongToTheProject: others may own images such as weir/weir on Docker Hub. The images
// also have the version of the chart.
func TestImagesBelongToTheProject(t *testing.T) {
	chart, err := os.ReadFile(filepath.Join(root, "chart/Chart.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	versioned := regexp.MustCompile(`ghcr\.io/weir-run/\w+:(\d+\.\d+\.\d+)`)
	image := regexp.MustCompile("(?:^|[\\s\"'=`])(?:docker\\.io/)?weir/(?:weir|fwatchdog|hello)(?:$|[\\s\"'`:,])")
	for _, top := range []string{"README.md", "Makefile", "Dockerfile", "Dockerfile.watchdog", "chart", "deploy", "docs", "examples", "templates"} {
		err := filepath.WalkDir(filepath.Join(root, top), func(path string, e fs.DirEntry, err error) error {
			if err != nil || e.IsDir() {
				return err
			}
			text, err := os.ReadFile(path)
			for _, name := range image.FindAllString(string(text), -1) {
				t.Errorf("%s names the image %q, want ghcr.io/weir-run/…", path, strings.TrimSpace(name))
			}
			for _, m := range versioned.FindAllStringSubmatch(string(text), -1) {
				if !strings.Contains(string(chart), `appVersion: "`+m[1]+`"`) {
					t.Errorf("%s names %s, but the chart has another version", path, m[0])
				}
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}

// TestMigratingShowsTestedManifests checks that docs/guides/migrating.md contains or links to the
// manifests that TestMigrating applies.
func TestMigratingShowsTestedManifests(t *testing.T) {
	page, err := os.ReadFile(filepath.Join(root, "docs/guides/migrating.md"))
	if err != nil {
		t.Fatal(err)
	}
	files, err := filepath.Glob(filepath.Join(root, "test/kube/e2e/testdata/migrating/*.yaml"))
	if err != nil || len(files) == 0 {
		t.Fatalf("%d manifests, %v", len(files), err)
	}
	for _, path := range files {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		linked := strings.Contains(string(page), "/migrating/"+filepath.Base(path)+")")
		if !linked && !strings.Contains(string(page), "```yaml\n"+string(text)+"```\n") {
			t.Errorf("docs/guides/migrating.md neither contains nor links to %s", path)
		}
	}
}
