//go:build nokubernetes

package server

import "errors"

// ErrNoKubernetes: make run leaves out the client of Kubernetes, which takes longer to compile than any other part.
var ErrNoKubernetes = errors.New("this program was built without Kubernetes: use bin/weir of make build")

func kubeBackend(*Config, Options) (backend, error) { return backend{}, ErrNoKubernetes }

// RunUninstallHook fails.
func RunUninstallHook(command string, s *Config, o Options) error { return ErrNoKubernetes }

func usePasswordSecret(*Config, Options) (stop func(), _ error) { return nil, ErrNoKubernetes }
