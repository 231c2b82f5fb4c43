package contract

// LogEnd starts the last message of a response of /system/logs that an error ends. The message has no instance.
const LogEnd = "weir: the log ends here: "
