language: golang-inproc
welcome_message: |
  Write your function in handler.go: Handle(w http.ResponseWriter, r
  *http.Request). Add modules with go get.
