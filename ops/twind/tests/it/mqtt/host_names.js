// Resolves the name ADDRESS.test to ADDRESS, so that a test can reach its node by name.

const dns = require("node:dns");

const { lookup } = dns;
dns.lookup = (name, ...rest) => lookup(name.replace(/\.test$/, ""), ...rest);
