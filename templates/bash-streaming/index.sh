# Started for each request. Its exit code is the function's.
#
# It runs handler.sh with the interpreter of its #! line, or with sh if that is not installed. The kernel
# could not do this: it needs the executable bit, and has no second choice.

# installed COMMAND... reports whether the program of a #! line exists, also behind env.
installed() {
	command -v -- "${1-}" >/dev/null || return
	[ "${1##*/}" = env ] || return 0
	shift
	for weir_word; do
		case $weir_word in
		-* | *=*) ;;
		*) command -v -- "$weir_word" >/dev/null; return ;;
		esac
	done
	return 1
}

# The names have a prefix, because an assignment would change a variable of the function's environment.
weir_script=${0%"${0##*/}"}function/handler.sh
read -r weir_line <"$weir_script"
weir_line=${weir_line%% \#*} # without a comment
set -f # the line is split into words, which are no patterns
case $weir_line in
*[[:cntrl:]]) ;; # the CR of Windows would be a part of the last word
'#!'*) installed ${weir_line#??} && exec ${weir_line#??} "$weir_script" ;;
esac
exec sh "$weir_script"
