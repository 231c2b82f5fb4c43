package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
)

// program is a real server with a login that it keeps only in memory.
type program struct {
	name string
	// setup and command are for sh. They run in a new directory, which is $HOME. $BIN has what make bench-deps installs.
	setup, command string
	// loginPage has a field for the password. Its first response after a sleep is timed, without a session.
	loginPage string
	// privatePage contains greeting only after login.
	privatePage, greeting string
	login                 func(*site) error
}

const tomcatPrivate = "/examples/jsp/security/protected/"

var programs = []program{
	{
		name: "Django",
		setup: `django-admin startproject shop . && echo 'SESSION_ENGINE = "django.contrib.sessions.backends.cache"' >>shop/settings.py
			/usr/bin/python3 manage.py migrate
			DJANGO_SUPERUSER_PASSWORD=bench /usr/bin/python3 manage.py createsuperuser --noinput --username bench --email bench@example.com`,
		command:   "/usr/bin/python3 manage.py runserver --noreload 127.0.0.1:$PORT", // the reloader would start Django twice
		loginPage: "/admin/login/", privatePage: "/admin/", greeting: "Log out",
		login: func(s *site) error {
			page, err := s.fetch(s.browser, s.loginPage, nil)
			token := regexp.MustCompile(`name="csrfmiddlewaretoken" value="(\w+)"`).FindStringSubmatch(page)
			if token == nil {
				return fmt.Errorf("no login form: %v", err)
			}
			return s.post(s.loginPage+"?next=/admin/", "username=bench&password=bench&csrfmiddlewaretoken="+token[1])
		},
	},
	{
		name:      "JupyterLab",
		command:   "$BIN/jupyterlab/bin/jupyter-lab --allow-root --no-browser --ip 127.0.0.1 --port $PORT",
		loginPage: "/login", privatePage: "/api/status", greeting: "last_activity",
		// Each start makes a new token. The cookie that JupyterLab gives for it would outlast a stop, and is not kept.
		login: func(s *site) error {
			pids, err := descendants(s.pid())
			if len(pids) == 0 {
				return fmt.Errorf("no process: %v", err)
			}
			text, err := os.ReadFile(fmt.Sprintf("%s/.local/share/jupyter/runtime/jpserver-%d.json", s.home, pids[0]))
			if err != nil {
				return err
			}
			var info struct{ Token string }
			err = json.Unmarshal(text, &info)
			s.browser.Jar, s.query = nil, "?token="+info.Token
			return err
		},
	},
	{
		name: "Tomcat",
		setup: `mkdir logs temp webapps && cp -r /usr/share/tomcat10/etc conf && cp -rL /usr/share/tomcat10-examples/examples webapps
			sed -i "s/Connector port=\"8080\"/Connector address=\"127.0.0.1\" port=\"$PORT\"/" conf/server.xml
			echo '<tomcat-users><user username="bench" password="bench" roles="tomcat"/></tomcat-users>' >conf/tomcat-users.xml`,
		command:   "env CATALINA_BASE=$HOME /usr/share/tomcat10/bin/catalina.sh run",
		loginPage: tomcatPrivate + "index.jsp", privatePage: tomcatPrivate + "index.jsp", greeting: "You are logged in",
		login: func(s *site) error {
			if _, err := s.fetch(s.browser, s.loginPage, nil); err != nil {
				return err
			}
			return s.post(tomcatPrivate+"j_security_check", "j_username=bench&j_password=bench")
		},
	},
	{
		name:      "Express",
		command:   "env NODE_ENV=production node $BIN/express/server.js",
		loginPage: "/", privatePage: "/", greeting: "Hello, bench",
		login: func(s *site) error { return s.post("/login", "username=bench&password=bench") },
	},
}

// site is a program behind fwatchdog, and a user of it.
type site struct {
	program
	*server
	home    string
	browser *http.Client
	query   string // of privatePage
}

// startSite starts a program behind a fwatchdog with these settings.
func (s settings) startSite(ctx context.Context, p program, env ...string) (*site, error) {
	bin, err := filepath.Abs("bin")
	if err != nil {
		return nil, err
	}
	watchdogPath, err := filepath.Abs(s.fwatchdog)
	if err != nil {
		return nil, err
	}
	home, err := os.MkdirTemp(s.dir, p.name)
	if err != nil {
		return nil, err
	}
	addr, err := freeAddr()
	if err != nil {
		return nil, err
	}
	_, port, _ := strings.Cut(addr, ":")
	env = append(env, "HOME="+home, "BIN="+bin, "PORT="+port)
	setup := exec.CommandContext(ctx, "sh", "-ec", p.setup)
	setup.Dir, setup.Env = home, append(os.Environ(), env...)
	if out, err := setup.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("its setup: %w\n%s", err, out)
	}
	watchdog, err := s.watchdogBy(ctx, p.name, []string{"env", "-C", home, watchdogPath},
		append(env, "mode=http", "upstream_url=http://"+addr, "fprocess=sh -c 'exec "+p.command+"'")...)
	return &site{program: p, server: watchdog, home: home}, err
}

// newBrowser returns a client without cookies, which opens a connection for each request.
func newBrowser() *http.Client {
	jar, _ := cookiejar.New(nil) // never fails
	return &http.Client{Jar: jar, Timeout: startTimeout, Transport: &http.Transport{DisableKeepAlives: true}}
}

// fetch returns a page, after a POST if there is a form. A status other than 200 and 403 is an error.
func (s *site) fetch(browser *http.Client, path string, form url.Values) (page string, err error) {
	var resp *http.Response
	if form == nil {
		resp, err = browser.Get("http://" + s.addr + path)
	} else {
		resp, err = browser.PostForm("http://"+s.addr+path, form)
	}
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK && resp.StatusCode != http.StatusForbidden {
		err = fmt.Errorf("%s: status %d", path, resp.StatusCode)
	}
	return string(body), err
}

func (s *site) post(path, form string) error {
	values, err := url.ParseQuery(form)
	if err == nil {
		_, err = s.fetch(s.browser, path, values)
	}
	return err
}

// logIn replaces the user with a new one, who is logged in.
func (s *site) logIn() error {
	s.browser = newBrowser()
	if err := s.login(s); err != nil {
		return err
	}
	if in, err := s.loggedIn(); !in {
		return fmt.Errorf("the login failed: %v", err)
	}
	return nil
}

func (s *site) loggedIn() (bool, error) {
	page, err := s.fetch(s.browser, s.privatePage+s.query, nil)
	return strings.Contains(page, s.greeting), err
}
