package server

import (
	"net/http"
	"net/http/pprof"
)

// profilesPath is on the metrics port, which leads to no function, and still responds when the gateway hangs or lacks memory.
const profilesPath = "/debug/pprof/"

// profilesHandler serves Go's profiles. It leaves out the command line, which can contain the secrets of a function.
func profilesHandler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc(profilesPath, pprof.Index)
	mux.HandleFunc(profilesPath+"profile", pprof.Profile)
	mux.HandleFunc(profilesPath+"symbol", pprof.Symbol)
	mux.HandleFunc(profilesPath+"trace", pprof.Trace)
	return mux
}
