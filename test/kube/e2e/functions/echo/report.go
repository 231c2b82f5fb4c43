package main

import (
	"log"
	"net/http"
)

// A test may delay its response to keep a request running.
var reportClient = &http.Client{Timeout: maxPause}

// report sends an empty POST request, and returns the status of the response, or 599 without
// a response.
func report(url string) (status int) {
	resp, err := reportClient.Post(url, "", nil)
	if err != nil {
		log.Print(err)
		return 599
	}
	resp.Body.Close()
	return resp.StatusCode
}
