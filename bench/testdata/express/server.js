// A site with a login, made of the usual packages. Its sessions are in express-session's default store, in memory.
const crypto = require("node:crypto");
const compression = require("compression");
const express = require("express");
const session = require("express-session");
const helmet = require("helmet");
const morgan = require("morgan");
const passport = require("passport");
const LocalStrategy = require("passport-local");

const salt = "bench";
const users = new Map([["bench", crypto.createHmac("sha256", salt).update("bench").digest()]]);

passport.use(
  new LocalStrategy((name, password, done) => {
    const hash = crypto.createHmac("sha256", salt).update(password).digest();
    done(null, users.has(name) && crypto.timingSafeEqual(users.get(name), hash) && { name });
  }),
);
passport.serializeUser((user, done) => done(null, user.name));
passport.deserializeUser((name, done) => done(null, { name }));

const app = express();
app.set("views", __dirname);
app.set("view engine", "ejs");
app.use(helmet(), morgan("combined"), compression(), express.urlencoded());
app.use(session({ secret: "bench", resave: false, saveUninitialized: false }), passport.session());
app.get("/", (req, res) => res.render("page", { user: req.user }));
app.post("/login", passport.authenticate("local", { successRedirect: "/", failureRedirect: "/" }));
app.listen(process.env.PORT, "127.0.0.1");
