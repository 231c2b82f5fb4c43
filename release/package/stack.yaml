# The functions of weir: https://github.com/weir-run/weir/blob/main/docs/reference/stack.md
# After a change, run: systemctl reload weir
functions:
  # curl -d 'one two three' localhost:8080/function/words
  words:
    fprocess: wc -w
    environment:
      max_inflight: 10
    annotations:
      weir/zero: "true"
