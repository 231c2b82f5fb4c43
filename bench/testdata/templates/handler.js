"use strict";

// The function of the case templates. The template has read the request before.
module.exports = async () => "hello\n";
