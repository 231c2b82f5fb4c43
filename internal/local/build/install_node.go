package build

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
)

// The image follows the same rules, which are in templates/node/split.js.
var (
	// npmFiles determine what npm installs.
	npmFiles = []string{"package.json", "package-lock.json", "npm-shrinkwrap.json", ".npmrc"}
	// npmInstallScripts are the scripts that npm install runs.
	npmInstallScripts = []string{"preinstall", "install", "postinstall", "prepublish", "preprepare", "prepare", "postprepare", "dependencies"}
	// npmLocalVersion finds a version that is a path, such as file:rates, ./rates, lib/tax/rates or rates.tgz.
	npmLocalVersion = regexp.MustCompile(`"(file:|\.|[^":]*/[^"]*/|[^":]*\.(tgz|tar|tar\.gz)")`)
	// npmFileSetting finds a setting of .npmrc that names a file.
	npmFileSetting = regexp.MustCompile(`(cafile|certfile|keyfile)\s*=`)
)

// npmManifest is a package.json.
type npmManifest struct {
	Dependencies, OptionalDependencies, PeerDependencies, DevDependencies, Overrides, Workspaces any

	Scripts map[string]any
}

// hasPackages reports whether the handler needs packages when it runs.
func (m *npmManifest) hasPackages() bool {
	return slices.ContainsFunc([]any{m.Dependencies, m.OptionalDependencies, m.PeerDependencies}, func(list any) bool {
		packages, _ := list.(map[string]any)
		return len(packages) > 0
	})
}

// needsSources reports whether the manifest has local packages or install scripts.
func (m *npmManifest) needsSources() bool {
	versions, _ := json.Marshal([]any{m.Dependencies, m.OptionalDependencies, m.PeerDependencies, m.DevDependencies, m.Overrides}) // they were JSON
	hasScript := func(name string) bool { return m.Scripts[name] != nil }
	return npmLocalVersion.Match(versions) || slices.ContainsFunc(npmInstallScripts, hasScript) || m.Workspaces != nil
}

// installNode installs the packages of the template and of the handler.
func (b *builder) installNode(ctx context.Context) error {
	for _, dir := range b.packageDirs() {
		if err := b.installNodePackages(ctx, dir); err != nil {
			return err
		}
	}
	return nil
}

// installNodePackages gives dir its node_modules. Builds share them, unless npm needs more than npmFiles.
func (b *builder) installNodePackages(ctx context.Context, dir string) error {
	files := map[string][]byte{}
	var content []byte
	for _, name := range npmFiles {
		text, err := readOptionalFile(filepath.Join(dir, name))
		if err != nil {
			return err
		}
		if text != nil {
			files[name] = text
			content = append(append(content, text...), 0)
		}
	}
	if files["package.json"] == nil || fileExists(filepath.Join(dir, "node_modules")) { // configuration.copy can bring them
		return nil
	}
	var manifest npmManifest
	if err := json.Unmarshal(files["package.json"], &manifest); err != nil {
		return fmt.Errorf("package.json: %w", err)
	}
	if manifest.needsSources() || fileExists(filepath.Join(dir, "binding.gyp")) || npmFileSetting.Match(files[".npmrc"]) {
		err := b.runNPM(ctx, dir)
		if err != nil && !manifest.hasPackages() && manifest.DevDependencies != nil { // a script such as husky needs these
			b.project.printPrefixed(b.name, "an install script has failed. The handler needs no packages and runs anyway, but its image would not build: "+err.Error())
			return ctx.Err()
		}
		return err
	}
	if !manifest.hasPackages() {
		return nil
	}
	packages, err := b.cachedDependencyDir("node", content, func(packages string) error {
		for name, text := range files {
			if err := os.WriteFile(filepath.Join(packages, name), text, 0o600); err != nil {
				return err
			}
		}
		return b.runNPM(ctx, packages)
	})
	if err != nil {
		return err
	}
	return os.Symlink(filepath.Join(packages, "node_modules"), filepath.Join(dir, "node_modules"))
}

func (b *builder) runNPM(ctx context.Context, dir string) error {
	b.project.printPrefixed(b.name, "installing Node packages")
	var env []string
	if token := b.entry.BuildArgs["NPM_TOKEN"]; token != "" { // as in the template's Dockerfile
		env = append(env, "NPM_TOKEN="+token)
	}
	_, err := runWithEnv(ctx, dir, env, "npm", "install", "--omit=dev", "--no-audit", "--no-fund", "--loglevel=error")
	return err
}
