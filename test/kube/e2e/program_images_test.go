package e2e

import (
	"errors"
	"io/fs"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// importPrograms imports the images for testdata/programs. The node cannot pull images, so these have the
// unchanged programs of this machine's Debian packages.
func (c *cluster) importPrograms(t *testing.T) {
	t.Helper()
	n, out := &node{dir: c.dir}, filepath.Join(c.dir, programsDir)
	if err := errors.Join(
		n.image("debian/nginx:"+imageTag, withLibraries(t, "/usr/sbin/nginx")...),
		n.image("debian/redis:"+imageTag, slices.Concat(withLibraries(t, "redis-server"), withLibraries(t, "redis-cli"))...),
		n.image("debian/postgres:"+imageTag, postgresImage(t)...),
		n.image("debian/sqlite:"+imageTag, sqliteImage(t)...),
		n.image("debian/curl:"+imageTag, withLibraries(t, "curl")...),
	); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"grpc", "greeter"} {
		if err := build(out, name, "./test/kube/e2e/programs/"+name); err != nil {
			t.Fatal(err)
		}
		if err := n.image("weir/"+name+":"+imageTag, "-user", "12000", filepath.Join(out, name)+"=/"+name); err != nil {
			t.Fatal(err)
		}
	}
}

// postgresDir is the directory of the installed PostgreSQL, with bin/ and lib/.
func postgresDir(t *testing.T) string {
	t.Helper()
	found, _ := filepath.Glob("/usr/lib/postgresql/*/bin/postgres") // the pattern is valid
	if len(found) == 0 {
		t.Fatal("PostgreSQL is not installed: run make e2e-deps")
	}
	return filepath.Dir(filepath.Dir(found[0]))
}

// postgresImage returns the arguments for an image that, like the official one, creates its database at
// the first start. PostgreSQL finds its files by the path of its programs, so all keep their paths.
func postgresImage(t *testing.T) []string {
	t.Helper()
	dir := postgresDir(t)
	args := append([]string{"-entrypoint", "/bin/sh /entrypoint", "-env", "PATH=" + dir + "/bin:/bin",
		"testdata/programs/postgres-entrypoint=/entrypoint", "testdata/programs/passwd=/etc/passwd"}, withLibraries(t, "sh")...)
	files := []string{dir + "/lib/plpgsql.so", dir + "/lib/dict_snowball.so", "/usr/share/zoneinfo/UTC"}
	for _, name := range []string{"postgres", "initdb", "pg_isready"} {
		files = append(files, dir+"/bin/"+name)
		args = append(args, withLibraries(t, dir+"/bin/"+name)[1:]...)
	}
	if err := filepath.WalkDir("/usr/share/postgresql/"+filepath.Base(dir), func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() {
			files = append(files, path)
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
	for _, path := range files {
		args = append(args, path+"="+path)
	}
	return args
}

// sqliteImage returns the arguments for an image of testdata/programs/ledger.py with Python and the modules
// that it imports.
func sqliteImage(t *testing.T) []string {
	t.Helper()
	const python = "/usr/bin/python3"
	modules, err := exec.Command(python, "-S", "-c", `import contextlib, http.server, signal, sqlite3, sys
print(*(getattr(m, "__file__", "") for m in sys.modules.values()))`).Output()
	if err != nil {
		t.Fatalf("%s: %v: run make e2e-deps", python, err)
	}
	args := append([]string{"-entrypoint", "/bin/python3 -S /ledger.py", "-env", "PYTHONHOME=/usr",
		"-env", "PYTHONPYCACHEPREFIX=/data/cache", // only the first pod compiles the modules
		"testdata/programs/ledger.py=/ledger.py"}, withLibraries(t, python)...)
	for path := range strings.FieldsSeq(string(modules)) {
		args = append(args, path+"="+path)
		if strings.HasSuffix(path, ".so") {
			args = append(args, librariesOf(path)...)
		}
	}
	return args
}
