package program

import (
	"path/filepath"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/settings"
	"github.com/weir-run/weir/internal/host/diskfile"
	"github.com/weir-run/weir/internal/local/stack"
	"github.com/weir-run/weir/watchdog"
)

// applyHibernation applies handler_sleep=hibernate. cfg has the settings of the replicas.
func (r *Stack) applyHibernation(d *Definition, e *stack.Function, cfg *watchdog.Config) {
	if d.Spec.Group != "" {
		r.Warnings = append(r.Warnings, e.Position.Sprintf("%s: it is stopped instead of hibernating, because a member of a weir/group would keep its GPU", e.Name))
		d.environment[settings.Lookup(d.environment, "handler_sleep").Name] = "stop"
		return
	}
	d.OwnIdleTime = lookupSetting(d.environment, "handler_idle_timeout") != ""
	if d.OwnIdleTime && d.HasScheduledIdleTimeouts() {
		r.Warnings = append(r.Warnings, e.Position.Sprintf("%s: the idle times of weir/schedule do not apply to hibernation, because handler_idle_timeout is set: remove that setting", e.Name))
	}
	if d.Spec.ScaleToZero && d.Server && !d.OwnIdleTime {
		cfg.HandlerIdleTimeout, d.environment["handler_idle_timeout"] = d.Spec.ZeroAfter, d.Spec.ZeroAfter.String()
	}
	d.HibernateAfter = cfg.HandlerIdleTimeout
	if d.HibernateAfter <= 0 {
		r.Warnings = append(r.Warnings, e.Position.Sprintf("%s: "+contract.SettingName("handler_sleep")+"=hibernate has no effect: it needs a server ("+contract.SettingName("mode")+"=http), and "+contract.SettingName("weir/zero")+"=true for an idle time", e.Name))
		delete(d.environment, settings.Lookup(d.environment, "handler_sleep").Name) // each replica would repeat that
	} else if dir := cfg.HibernateDir; dir != "" {
		if !filepath.IsAbs(dir) {
			dir = filepath.Join(d.Directory, dir)
		}
		d.HibernateDir = dir
		if err := diskfile.CheckDir(dir); err != nil {
			r.addError(e.PositionOfVariable("hibernate_dir"), "%s: hibernate_dir=%.100q: expected a writable directory on a disk, but %v", e.Name, cfg.HibernateDir, err)
		}
	}
}

func (d *Definition) HasScheduledIdleTimeouts() bool {
	return d.Spec.Schedule != nil && len(d.Spec.Schedule.IdleTimeouts) > 0
}
