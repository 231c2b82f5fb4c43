// Package chart draws line charts as SVG for the documentation.
package chart

import (
	"bytes"
	"image/color"
	"math"
	"strconv"

	"gonum.org/v1/plot"
	"gonum.org/v1/plot/font"
	"gonum.org/v1/plot/plotter"
	"gonum.org/v1/plot/vg"
	"gonum.org/v1/plot/vg/draw"
	"gonum.org/v1/plot/vg/vgsvg"
)

// Chart has lines, two axes and a legend.
type Chart struct {
	Title       string
	Unit, XUnit string // labels of the axes
	X, Y        Axis
	Lines       []Line
	// LegendRight moves the legend from the upper left corner to the upper right one.
	LegendRight bool
}

// Axis is linear or logarithmic.
type Axis struct {
	From, To float64
	Log      bool
	Ticks    []float64
}

// Line is a series of points.
type Line struct {
	Name string // shown in the legend
	Note string // shown at the end of the line
	// Color is the index of a color, or Gray.
	Color  int
	Dashed bool
	// Mark draws a symbol at each point.
	Mark   bool
	Points [][2]float64
	// Interpolate adds points between two Points. Without it, points are connected by straight
	// lines, which is wrong on logarithmic axes. Func returns the Y values of the added points;
	// if it is nil, the interpolation is linear.
	Interpolate bool
	Func        func(x float64) float64
}

// Gray is the color of lines for comparison.
const Gray = -1

// colors differ in lightness, so that color-blind readers can also distinguish them.
var colors = []color.Color{
	color.RGBA{0xcf, 0x22, 0x2e, 255}, color.RGBA{0xe0, 0xa8, 0x18, 255}, color.RGBA{0x09, 0x69, 0xda, 255}, color.RGBA{0x1a, 0x7f, 0x37, 255},
}

var shapes = []draw.GlyphDrawer{draw.CircleGlyph{}, draw.BoxGlyph{}, draw.PyramidGlyph{}, draw.CrossGlyph{}}

func init() {
	plot.DefaultFont = font.Font{Typeface: "Liberation", Variant: "Sans"}
	plotter.DefaultFont = plot.DefaultFont
}

const width, height = 7.5 * vg.Inch, 4.4 * vg.Inch

func (a Axis) apply(to *plot.Axis, label string) {
	to.Min, to.Max, to.Label.Text = a.From, a.To, label
	if a.Log {
		to.Scale = plot.LogScale{}
	}
	var ticks plot.ConstantTicks
	for _, v := range a.Ticks {
		ticks = append(ticks, plot.Tick{Value: v, Label: strconv.FormatFloat(v, 'f', -1, 64)})
	}
	to.Tick.Marker = ticks
}

// Draw returns the chart as an SVG file.
func (c Chart) Draw() ([]byte, error) {
	p, err := c.plot()
	if err != nil {
		return nil, err
	}
	canvas := vgsvg.New(width, height)
	p.Draw(draw.New(canvas))
	var b bytes.Buffer
	_, err = canvas.WriteTo(&b)
	return b.Bytes(), err
}

func (c Chart) plot() (*plot.Plot, error) {
	p := plot.New()
	p.BackgroundColor = color.White
	p.Title.Text, p.Title.Padding = c.Title, vg.Points(8)
	c.X.apply(&p.X, c.XUnit)
	c.Y.apply(&p.Y, c.Unit)
	p.Legend.Top, p.Legend.Left, p.Legend.Padding = true, true, vg.Points(2)
	if c.LegendRight { // still aligned left: a viewer with a wider font would write over the symbols
		p.Legend.XOffs = 0.55 * width
	}
	p.Add(plotter.NewGrid())
	for _, l := range c.Lines {
		if err := c.add(p, l); err != nil {
			return nil, err
		}
	}
	return p, nil
}

// add draws a line. It omits points outside the axes, such as 0 on a logarithmic axis.
func (c Chart) add(p *plot.Plot, l Line) error {
	var points plotter.XYs
	for _, at := range l.all() {
		if at[1] >= c.Y.From && at[1] <= c.Y.To {
			points = append(points, plotter.XY{X: at[0], Y: at[1]})
		}
	}
	line, marks, err := plotter.NewLinePoints(points)
	if err != nil {
		return err
	}
	line.Width, line.Color = vg.Points(1.6), color.Gray{0x8c}
	if l.Color != Gray {
		line.Color = colors[l.Color]
	}
	if l.Dashed || l.Color == Gray {
		line.Width, line.Dashes = vg.Points(1), []vg.Length{vg.Points(2), vg.Points(3)}
	}
	p.Add(line)
	entry := []plot.Thumbnailer{line}
	if l.Mark {
		marks.Color, marks.Shape, marks.Radius = line.Color, shapes[l.Color], vg.Points(3)
		p.Add(marks)
		entry = append(entry, marks)
	}
	if l.Name != "" {
		p.Legend.Add(l.Name, entry...)
	}
	if l.Note == "" {
		return nil
	}
	note, err := plotter.NewLabels(plotter.XYLabels{XYs: points[len(points)-1:], Labels: []string{l.Note}})
	if err != nil {
		return err
	}
	note.TextStyle[0].XAlign, note.Offset.Y = draw.XRight, vg.Points(3)
	p.Add(note)
	return nil
}

// all returns the points of l, with additional ones if it is curved.
func (l Line) all() [][2]float64 {
	if !l.Interpolate {
		return l.Points
	}
	const steps = 24
	all := [][2]float64{l.Points[0]}
	for i := 1; i < len(l.Points); i++ {
		a, z := l.Points[i-1], l.Points[i]
		for step := 1; step <= steps; step++ {
			// The steps are equal on a logarithmic axis.
			x := a[0] * math.Pow(z[0]/a[0], float64(step)/steps)
			y := a[1] + (z[1]-a[1])*(x-a[0])/(z[0]-a[0])
			if l.Func != nil {
				y = l.Func(x)
			}
			all = append(all, [2]float64{x, y})
		}
	}
	return all
}
